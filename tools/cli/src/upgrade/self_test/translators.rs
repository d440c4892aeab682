//! Sends a wrong password, an order and its cancel through each translator of the self-test.
//!
//! Neither the shadow nor a follower sees what a translator makes of a client's request.

use super::{Checked, TIMEOUT, WRONG_PASSWORD, connect, spawn};
use data_encoding::BASE64;
use hmac::{Hmac, KeyInit, Mac};
use lockstep_fix::message::Frame;
use lockstep_fix::testing::{Received, encode_from};
use lockstep_fix::time::{Now, format_timestamp};
use lockstep_venue_runner::process::VenueProcess;
use lockstep_web::trading::Key;
use serde_json::Value;
use std::ffi::OsStr;
use std::fs;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::time::{Duration, Instant};

const FIX_USER: &str = "T3";
pub const API_USER: &str = "T4";
/// It is of no use without the master key, which is random.
pub const PASSPHRASE: &str = "selftest";
const POLL_INTERVAL: Duration = Duration::from_millis(10);

pub fn check_fix(directory: &Path, gateway: SocketAddr, password: &str) -> Checked<()> {
    let config = directory.join("fix.toml");
    // A busy host must not make the requests stale.
    let timeouts = "stale_after = '20s'\ngateway_timeout = '20s'";
    fs::write(&config, format!("listen = '127.0.0.1:0'\ngateways = ['{gateway}']\n{timeouts}\n"))?;
    let mut process = spawn(directory, "fix", &["--config".as_ref(), config.as_os_str()])?;
    let address = wait_for_address(&mut process, "fix: listening on ")?;
    let log_on = |password: &str| -> Checked<_> {
        let mut client = FixClient { stream: connect(address)?, sent: 0, input: Vec::new() };
        let response = client.request(&format!("35=A|98=0|108=60|141=Y|554={password}"), |_| true);
        Ok((client, response))
    };
    let check = || -> Checked<()> {
        let (mut client, response) = log_on(password)?;
        expect(&response?, 35, "A", "a logon")?;
        let time = format_timestamp(Now::read().unix_ns).escape_ascii().to_string();
        // A cancel may first be reported as pending.
        let is_outcome = |message: &Received| message.get(35) != Some("0") && message.get(150) != Some("6");
        let accepted = client.request(&format!("35=D|11=a|55=TEST|54=1|38=100|40=2|44=1|60={time}"), is_outcome);
        let accepted = accepted.map_err(|why| format!("an order: {why}"))?;
        for (tag, value) in [(150, "0"), (54, "1"), (151, "100")] {
            expect(&accepted, tag, value, "an order")?;
        }
        let canceled = client.request(&format!("35=F|11=b|41=a|55=TEST|54=1|60={time}"), is_outcome);
        expect(&canceled.map_err(|why| format!("a cancel: {why}"))?, 150, "4", "a cancel")?;
        client.request("35=5", |message| message.get(35) == Some("5"))?;
        match log_on(WRONG_PASSWORD)?.1 {
            Ok(response) if response.get(35) == Some("A") => Err("a wrong password was accepted".into()),
            _ => Ok(()),
        }
    };
    check().map_err(|why| format!("through the FIX translator, {why}; {}", process.log_tail()).into())
}

fn expect(message: &Received, tag: u32, value: &str, request: &str) -> Result<(), String> {
    if message.get(tag) == Some(value) {
        Ok(())
    } else {
        Err(format!("{request} has got {message}, without {tag}={value}"))
    }
}

struct FixClient {
    stream: TcpStream,
    sent: u64,
    input: Vec<u8>,
}

impl FixClient {
    /// Sends a message, whose fields are separated by `|`. Returns the first response that `is_wanted`.
    fn request(&mut self, fields: &str, is_wanted: impl Fn(&Received) -> bool) -> Checked<Received> {
        self.sent += 1;
        self.stream.write_all(&encode_from(FIX_USER, self.sent, Now::read().unix_ns, fields))?;
        let until = Instant::now() + TIMEOUT;
        while Instant::now() < until {
            if let Frame::Message(message) = Frame::split(&self.input) {
                let (received, length) = (Received::new(&message), message.frame().len());
                self.input.drain(..length);
                if is_wanted(&received) {
                    return Ok(received);
                }
                continue;
            }
            let mut bytes = [0; 1024];
            match self.stream.read(&mut bytes) {
                Ok(0) => return Err("the connection was closed".into()),
                Ok(length) => self.input.extend(&bytes[..length]),
                Err(_) => break,
            }
        }
        Err(format!("no response within {TIMEOUT:?}").into())
    }
}

pub fn check_trading_api(directory: &Path, gateway: SocketAddr, feed: SocketAddr, key: &Key) -> Checked<()> {
    let config = directory.join("trading.toml");
    fs::write(&config, format!("listen = '127.0.0.1:0'\ngateways = ['{gateway}']\n"))?;
    let upstream = format!("--upstream={feed}");
    let arguments = ["--listen=127.0.0.1:0", &upstream, "--trading-api"].map(OsStr::new);
    let mut process = spawn(directory, "feed", &[&arguments[..], &[config.as_os_str()]].concat())?;
    let address = wait_for_address(&mut process, ", trading on ")?;
    let secret = BASE64.decode(key.secret().as_bytes())?;
    let check = || -> Checked<()> {
        let expect = |what: &str, method, path: &str, body, secret: &[u8], wanted: u16| match signed_request(
            address, secret, method, path, body,
        )
        .map_err(|why| format!("{what}: {why}"))?
        {
            (status, response) if status == wanted => Ok(response),
            (status, response) => Err(format!("{what} has got the status {status} and {response}")),
        };
        let order = r#"{"product_id": "TEST-XXX", "side": "buy", "size": "100", "price": "1"}"#;
        let accepted = expect("an order", "POST", "/orders", order, &secret, 200)?;
        let path = format!("/orders/{}", accepted["id"].as_str().unwrap_or_default());
        expect("a cancel", "DELETE", &path, "", &secret, 200)?;
        let canceled = expect("a query", "GET", &path, "", &secret, 200)?;
        if canceled["done_reason"] != "canceled" || canceled["side"] != "buy" {
            return Err(format!("an order and its cancel have left {canceled}").into());
        }
        expect("a wrong secret", "POST", "/orders", order, WRONG_PASSWORD.as_bytes(), 401)?;
        Ok(())
    };
    check().map_err(|why| format!("through the trading API, {why}; {}", process.log_tail()).into())
}

/// Returns the status and the JSON of the response. It repeats the request while the API is still starting.
fn signed_request(address: SocketAddr, secret: &[u8], method: &str, path: &str, body: &str) -> Checked<(u16, Value)> {
    let until = Instant::now() + TIMEOUT;
    loop {
        let time = jiff::Timestamp::now().as_second();
        let mac = Hmac::<sha2::Sha256>::new_from_slice(secret)?.chain_update(format!("{time}{method}{path}{body}"));
        let signature = BASE64.encode(&mac.finalize().into_bytes());
        let request = format!(
            "{method} {path} HTTP/1.0\r\ncb-access-key: {API_USER}\r\ncb-access-passphrase: {PASSPHRASE}\r\n\
             cb-access-timestamp: {time}\r\ncb-access-sign: {signature}\r\ncontent-length: {}\r\n\r\n{body}",
            body.len()
        );
        let mut stream = connect(address)?;
        stream.write_all(request.as_bytes())?;
        let mut response = String::new();
        stream.read_to_string(&mut response)?;
        let status: u16 = response.split(' ').nth(1).ok_or("no response")?.parse()?;
        if status != 503 || Instant::now() >= until {
            let json = response.split_once("\r\n\r\n").and_then(|(_, json)| serde_json::from_str(json).ok());
            return Ok((status, json.unwrap_or_default()));
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// Waits until the process prints a line that ends with `prefix` and an address.
fn wait_for_address(process: &mut VenueProcess, prefix: &str) -> Checked<SocketAddr> {
    Ok(process.wait_for_line(TIMEOUT, |line| line.split_once(prefix)?.1.parse().ok())?)
}
