//! The keys of the trading API, with a real node and a real API.

use crate::support::admin::{bad, good, json};
use crate::support::fixture::{Fixture, with_feed};
use crate::support::process::{binary, shell, succeed};
use crate::support::raw::{Packet, Raw, bid, login_packet};
use crate::support::wait::{TIMEOUT, wait_for, wait_until};
use data_encoding::BASE64;
use hmac::{Hmac, KeyInit, Mac};
use lockstep_config::{HashCost, hash_password};
use lockstep_runtime::process::signals;
use lockstep_venue_runner::child::{Running, WithDeadline};
use lockstep_venue_runner::process::{VenueProcess, free_addresses};
use lockstep_web::trading::{KeyKind, MasterKey};
use lockstep_wire::soup::Login;
use serde::Deserialize;
use serde_json::{Value, json};
use std::fs;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::os::unix::fs::PermissionsExt;
use std::process::Command;
use tungstenite::Message;

const MASTER: [u8; 32] = [1; 32];
const BUY: &str = r#"{"product_id": "AAPL-XXX", "side": "buy", "size": "100", "price": "1"}"#;

#[derive(Clone, Deserialize)]
#[serde(deny_unknown_fields)]
struct Key {
    key: String,
    secret: String,
    passphrase: String,
}

impl Key {
    /// The timestamp and the signature.
    fn sign(&self, text: &str) -> (i64, String) {
        let now = jiff::Timestamp::now().as_second();
        let secret = BASE64.decode(self.secret.as_bytes()).expect("Base64");
        let mac = Hmac::<sha2::Sha256>::new_from_slice(&secret).expect("a key").chain_update(format!("{now}{text}"));
        (now, BASE64.encode(&mac.finalize().into_bytes()))
    }

    fn derived(&self, kind: KeyKind) -> lockstep_web::trading::Key {
        MasterKey::new(&MASTER).derive(kind, &self.key, &self.passphrase).expect("a valid name")
    }
}

struct Site {
    node: VenueProcess,
    fixture: Fixture,
    listen: SocketAddr,
    settings: String,
}

impl Site {
    fn new() -> Self {
        let mut plan = with_feed();
        plan.more +=
            "\n[seed]\nfeatures = [\"corrections_0_3\"]\n[logins]\nuser_failures_max = 2\nfailure_period = \"1h\"\n";
        let (fixture, node) = Fixture::serving(plan);
        let free = free_addresses(2).expect("free ports");
        let settings =
            format!("listen = '{}'\nmetrics_listen = '{}'\ngateways = ['{}']\n", free[0], free[1], node.address);
        let site = Self { node, fixture, listen: free[0], settings };
        site.write("trading.key", MASTER);
        site.write("trading.toml", &site.settings);
        site
    }

    fn start_api(&self) -> Running {
        let mut command = Command::new(binary());
        command.args(
            "feed --end-with-parent --listen 127.0.0.1:0 --state-file feed.state --trading-api trading.toml".split(' '),
        );
        command
            .arg(format!("--upstream={}", self.node.feed().expect("a feed")))
            .current_dir(&self.fixture.directory.path);
        let mut api = command.start().expect("the binary runs");
        api.wait_for_line("listening on ").expect("an address");
        api
    }

    fn path(&self, name: &str) -> String {
        self.fixture.directory.path.join(name).display().to_string()
    }

    fn write(&self, name: &str, content: impl AsRef<[u8]>) -> String {
        let path = self.path(name);
        fs::write(&path, content).expect("a file");
        fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).expect("a mode");
        path
    }

    fn shell(&self, script: &str) -> String {
        succeed(&mut shell(script, &self.fixture.directory.path))
    }

    fn admin(&self, words: &str) -> String {
        good(&self.fixture.directory, &Vec::from_iter(words.split(' ').chain(["--yes"])))
    }

    fn refuses(&self, words: &str, code: i32, why: &str) {
        bad(&self.fixture.directory, &Vec::from_iter(words.split(' ').chain(["--yes"])), code, why);
    }

    fn refuses_to_issue(&self, words: &str, key_file: &str, why: &str) {
        self.refuses(&format!("issue-key {words} --key-file {}", self.path(key_file)), 2, why);
    }

    fn session(&self, user: &str) -> Value {
        json(&self.fixture.directory, &["show", "session", user])
    }

    fn issue(&self, words: &str) -> Key {
        serde_json::from_str(&self.shell(&format!("lockstep admin issue-key {words} --firm DEMO --json")))
            .expect("a key")
    }

    /// Does what `issue-key` of release 0.3.0 did. Also returns the hash.
    fn issue_legacy(&self, user: &str) -> (Key, String) {
        let key = Key { key: user.to_owned(), secret: String::new(), passphrase: "k7m2xq9wfe".to_owned() };
        let derived = key.derived(KeyKind::Legacy);
        let hash = hash_password(&derived.login.password, HashCost::CHEAP).expect("a hash");
        self.admin(&format!("define session --user {user} --firm DEMO --password-argon2id {hash}"));
        (Key { secret: derived.secret(), ..key }, hash)
    }

    /// The first status other than 503, and the response.
    fn request(&self, key: &Key, method: &str, path: &str, body: &str) -> (u16, String) {
        wait_for("the API is available", || {
            let (timestamp, signature) = key.sign(&format!("{method}{path}{body}"));
            let Key { key, passphrase, .. } = key;
            let request = format!(
                "{method} {path} HTTP/1.0\r\ncb-access-key: {key}\r\ncb-access-passphrase: {passphrase}\r\n\
                 cb-access-timestamp: {timestamp}\r\ncb-access-sign: {signature}\r\ncontent-length: {}\r\n\r\n{body}",
                body.len()
            );
            let mut stream = self.connect();
            stream.write_all(request.as_bytes()).expect("a request");
            let mut response = String::new();
            stream.read_to_string(&mut response).expect("a response");
            let status = response.split(' ').nth(1).expect("a status").parse().expect("a number");
            (status != 503).then_some((status, response))
        })
    }

    fn connect(&self) -> TcpStream {
        let stream = TcpStream::connect(self.listen).expect("a connection");
        stream.set_read_timeout(Some(TIMEOUT)).expect("a timeout");
        stream
    }

    fn buy(&self, key: &Key) -> u16 {
        self.request(key, "POST", "/orders", BUY).0
    }

    fn log_in(&self, login: &Login) -> Option<Raw> {
        let mut client = Raw::connect(self.node.address);
        client.send(&login_packet(login));
        matches!(client.next_packet(), Packet::Accepted(_)).then_some(client)
    }

    /// The users that a finding of `doctor` lists.
    fn doctor(&self, name: &str) -> Option<String> {
        let report: Value = serde_json::from_str(&self.shell("lockstep doctor --json || true")).expect("JSON");
        let finding = report["findings"].as_array().expect("findings").iter().find(|it| it["name"] == name)?;
        Some(finding["message"].as_str().expect("a message").rsplit_once(": ").expect("a list").1.to_owned())
    }
}

/// Returns the API's log.
fn stop(mut api: Running) -> String {
    signals::terminate(api.id()).expect("a signal");
    String::from_utf8(api.finish().expect("an exit").stderr).expect("UTF-8")
}

/// Regression: the passphrase, which is in every request, logged in at the venue, and had no limit of open orders
/// there. Wrong passwords locked a key out, and wrong signatures left no trace in the log.
#[test]
fn a_passphrase_alone_neither_logs_in_nor_locks_out() {
    let site = Site::new();
    let key = site.issue("BOT1");
    let api = site.start_api();
    for user in ["BOT1", "T1"].repeat(3) {
        assert!(site.log_in(&Login::new(user, &key.passphrase, 0).unwrap()).is_none());
    }
    assert!(site.log_in(&site.fixture.directory.login(1, 0).unwrap()).is_none(), "other users keep their limit");
    assert_eq!(site.buy(&key), 200);
    assert_eq!(site.session("BOT1")["limits"]["open_orders_max"], 1000);

    assert_eq!(site.buy(&Key { key: key.passphrase.clone(), ..key.clone() }), 401);
    for _ in 0..50 {
        assert_eq!(site.buy(&Key { secret: "AAAA".to_owned(), ..key.clone() }), 401);
    }
    assert_eq!(site.buy(&key), 200);
    let log = stop(api);
    let lines = log.lines().filter(|line| ["bad signature", "127.0.0.1", "BOT1"].iter().all(|it| line.contains(it)));
    assert!((1..50).contains(&lines.count()), "{log}");
    assert!(!log.to_uppercase().contains(&key.passphrase.to_uppercase()), "{log}");
}

#[test]
fn a_key_trades_only_with_others_and_a_read_only_key_not_at_all() {
    let site = Site::new();
    let api = site.start_api();
    let [first, second] = ["BOT1", "BOT2"].map(|user| site.issue(user));
    let sell = BUY.replace("buy", "sell");
    assert_eq!(site.buy(&first), 200);
    assert_eq!(site.request(&second, "POST", "/orders", &sell).0, 200);
    let mut other = Raw::logged_in(site.node.address, &site.fixture.directory, 1, 0);
    assert_eq!(site.request(&first, "POST", "/orders", &sell).0, 200);
    other.message(&bid(1));
    other.receive_for(b'E', 1);
    assert_eq!(site.buy(&first), 200);

    site.admin("set-limits --session BOT1 --open-orders-max 7");
    site.admin("revoke-key BOT1");
    site.admin("define firm --code ELSE");
    site.refuses_to_issue("BOT1 --firm ELSE", "trading.key", "belongs to the firm DEMO");
    site.refuses_to_issue("BOT1 --read-only", "trading.key", "BOT1 has 1: run `mass-cancel");
    site.admin("mass-cancel --session BOT1");
    let reader = site.issue("BOT1 --read-only");
    assert_eq!(site.session("BOT1")["limits"]["open_orders_max"], 7);

    assert_eq!([site.buy(&reader), site.request(&reader, "DELETE", "/orders", "").0], [403; 2]);
    assert_eq!(site.request(&reader, "GET", "/accounts", "").0, 200);
    let (status, refusal) = site.request(&reader, "GET", "/orders", "");
    assert!(status == 422 && refusal.contains("corrections_0_5"), "{refusal}");
    site.shell("for release in 4 5; do lockstep feature activate corrections_0_$release=on --yes; done");
    assert_eq!(site.request(&reader, "GET", "/orders", "").0, 200);
    let (_, fills) = site.request(&reader, "GET", "/fills?product_id=AAPL-XXX", "");
    assert_eq!(fills.matches("trade_id").count(), 1, "{fills}");
    stop(api);
    site.refuses("define session --user BOT1 --order-entry", 1, "is an API key");
    site.admin("enable --session BOT1");
    let mut direct = site.log_in(&reader.derived(KeyKind::ReadOnly).login).expect("the API's own login");
    direct.message(&bid(1000));
    direct.receive_for(b'J', 1000);
}

/// Regression: `apply --prune` revoked every key, and an old file restored a revoked one.
#[test]
fn only_the_key_commands_revoke_or_replace_a_key() {
    let site = Site::new();
    let api = site.start_api();
    let without_keys = site.write("old.toml", site.admin("export"));
    let [live, revoked, _] = ["LIVE", "GONE", "READER --read-only"].map(|words| site.issue(words));
    let (legacy, hash) = site.issue_legacy("OLD");
    site.issue_legacy("PLAIN");
    assert_eq!([&live, &revoked, &legacy].map(|key| site.buy(key)), [200; 3]);
    assert!(site.log_in(&legacy.derived(KeyKind::Legacy).login).is_some());
    assert_eq!(site.doctor("old API keys").as_deref(), Some("OLD"));
    site.admin("revoke-key OLD");
    site.admin("define session --user GONE --password-argon2id none");

    let users = ["LIVE", "GONE", "READER", "OLD"];
    let entry = |user| {
        format!(
            "[[session]]\nuser = '{user}'\nfirm = 'DEMO'\npassword_argon2id = '{hash}'\norder_entry = true\nlimits = {{}}\n"
        )
    };
    let printed = site.admin(&format!("apply {}", site.write("keys.toml", users.map(entry).concat())));
    assert!(printed.contains("API keys are ignored: 4") && printed.contains("no changes"), "{printed}");
    let printed = site.admin(&format!("apply --prune {without_keys}"));
    assert!(printed.contains("remove session PLAIN") && printed.contains("0 to change, 1 to remove"), "{printed}");
    let export = site.admin("export");
    assert!(export.contains("PLAIN") && !users.iter().any(|user| export.contains(user)), "{export}");

    for user in ["LIVE", "GONE"] {
        site.refuses(&format!("define session --user {user} --password-argon2id {hash}"), 1, "takes no password");
    }
    let id = &site.session("OLD")["session"]["id"];
    site.refuses(&format!("define session --id {id} --user NEW --rename"), 1, "is an API key");
    site.admin("define session --user LIVE --self-trade-mode oldest");
    for key in [&revoked, &legacy] {
        wait_until("the key is refused", || site.request(key, "GET", "/orders", "").0 == 401);
    }
    assert_eq!([site.buy(&live), site.buy(&site.issue("OLD"))], [200; 2]);
    assert_eq!(site.doctor("old API keys"), None);

    // The way back for an ordinary session whose name was mistyped for a key's.
    site.admin("revoke-key PLAIN");
    site.issue_legacy("PLAIN");
    assert!(site.admin("export").contains("PLAIN"));
    stop(api);
}

/// Regression: `issue-key` printed credentials that never worked if it had another master key than the API.
#[test]
fn master_keys_are_checked_added_and_removed() {
    let site = Site::new();
    site.write("other.key", [2; 32]);
    site.refuses_to_issue("NEW --firm DEMO", "other.key", "the trading API does not have");
    let old = site.issue("OLD");
    let api = site.start_api();
    assert_eq!(site.buy(&old), 200);
    site.shell("mv trading.key previous.key && mv other.key trading.key");
    site.write("trading.toml", format!("{}previous_key_files = ['previous.key']", site.settings));
    site.refuses_to_issue("NEW --firm DEMO", "trading.key", "the running trading API");
    let upgrade = || site.shell("lockstep feed upgrade --timeout 60s --state-file feed.state");
    upgrade();
    let new = site.issue("NEW");
    assert_eq!([site.buy(&old), site.buy(&new)], [200; 2]);

    let (mut socket, _) = tungstenite::client("ws://test/", site.connect()).unwrap();
    let (timestamp, signature) = old.sign("GET/users/self/verify");
    let request = json!({"type": "subscribe", "channels": ["user"], "product_ids": ["AAPL-XXX"], "key": old.key,
        "passphrase": old.passphrase, "timestamp": timestamp, "signature": signature});
    socket.send(Message::text(request.to_string())).unwrap();
    wait_until("an open order", || socket.read().unwrap().to_string().contains("received"));
    site.write("trading.toml", &site.settings);
    upgrade();
    wait_until("the subscription ends", || match socket.read() {
        Err(tungstenite::Error::Io(error)) => error.kind() != std::io::ErrorKind::WouldBlock,
        Ok(message) => message.is_close(),
        Err(_) => true,
    });
    assert_eq!([site.buy(&old), site.buy(&new)], [401, 200]);
    assert_eq!(site.doctor("API master keys").as_deref(), Some("OLD"));
    stop(api);
}
