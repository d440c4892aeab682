//! `lockstep monitor` as a child process, and an HTTP client for it.

use crate::support::process::binary;
use crate::support::wait::{TIMEOUT, wait_until};
use crate::venue::VenueDir;
use lockstep_runtime::process::signals;
use lockstep_venue_runner::child::{Running, WithDeadline};
use serde_json::{Value, json};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::Command;
use tungstenite::{Message, WebSocket};

/// The headers that open a WebSocket.
const UPGRADE: &str = "Connection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\n\
    Sec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n";

pub struct Monitor {
    process: Running,
    pub address: String,
}

pub struct Response {
    pub status: u16,
    pub head: String,
    pub body: String,
}

impl Monitor {
    pub fn beside(directory: &VenueDir) -> Self {
        Self::start(&[("--config", &directory.config())])
    }

    pub fn start(flags: &[(&str, &Path)]) -> Self {
        let mut command = Command::new(binary());
        command.args(["monitor", "--listen", "127.0.0.1:0"]);
        for (flag, path) in flags {
            command.arg(flag).arg(path);
        }
        let mut process = command.start().expect("the binary runs");
        let address = process.wait_for_line("listening on ").expect("an address");
        Self { process, address }
    }

    pub fn connect(&self) -> TcpStream {
        let stream = TcpStream::connect(&self.address).expect("a connection");
        stream.set_read_timeout(Some(TIMEOUT)).expect("a timeout");
        stream
    }

    /// `line` is the method and the path. Each of `headers` ends with CRLF.
    pub fn request(&self, line: &str, headers: &str) -> Response {
        let mut stream = self.connect();
        let mut text = String::new();
        let request = format!("{line} HTTP/1.0\r\n{headers}\r\n");
        stream.write_all(request.as_bytes()).expect("a request");
        stream.read_to_string(&mut text).expect("a response");
        let (head, body) = text.split_once("\r\n\r\n").expect("a header");
        Response { status: head[9..12].parse().expect("a status"), head: head.to_owned(), body: body.to_owned() }
    }

    /// Tries to open the WebSocket. Returns the status and the connection.
    pub fn upgrade(&self, headers: &str) -> (u16, TcpStream) {
        let mut stream = self.connect();
        let mut line = [0; 12];
        let request = format!("GET /feed/ HTTP/1.1\r\n{UPGRADE}{headers}\r\n");
        stream.write_all(request.as_bytes()).expect("a request");
        stream.read_exact(&mut line).expect("a response");
        let status = String::from_utf8_lossy(&line[9..]).parse();
        (status.expect("a status"), stream)
    }

    pub fn get(&self, path: &str) -> Response {
        self.request(&format!("GET {path}"), "Host: localhost:1\r\n")
    }

    pub fn json(&self, path: &str) -> Value {
        serde_json::from_str(&self.get(path).body).expect("JSON")
    }

    /// The samples of a scrape.
    pub fn scrape(&self) -> Vec<String> {
        let response = self.get("/metrics");
        assert_eq!(response.status, 200);
        let samples = response.body.lines().filter(|line| !line.starts_with('#'));
        samples.map(str::to_owned).collect()
    }

    /// Waits until `/ready` names this state, then checks all three endpoints. Returns the samples.
    #[track_caller]
    pub fn expect(&self, state: &str, is_up: bool) -> Vec<String> {
        wait_until(state, || self.get("/ready").body.trim() == state);
        let samples = self.scrape_until(is_up);
        let is_ready = state == "running";
        assert_eq!(self.get("/ready").status, if is_ready { 200 } else { 503 });
        assert!(is_ready || self.get("/leader").status == 503);
        samples
    }

    fn scrape_until(&self, is_up: bool) -> Vec<String> {
        let mut samples = Vec::new();
        let up = format!("lockstep_up {}", u8::from(is_up));
        wait_until(&up, || {
            samples = self.scrape();
            samples.contains(&up)
        });
        samples
    }

    pub fn await_state(&self, what: &str, is_done: impl Fn(&Value) -> bool) -> Value {
        let mut state = Value::Null;
        wait_until(what, || {
            state = self.json("/api/state");
            is_done(&state)
        });
        state
    }

    pub fn await_marker(&self, kinds: &[&str]) {
        wait_until(kinds[0], || {
            let history = self.json("/api/history");
            let mut markers = history["markers"].as_array().expect("markers").iter();
            markers.any(|marker| kinds.iter().any(|kind| marker["kind"] == *kind))
        });
    }

    pub fn subscribe(&self) -> WebSocket<TcpStream> {
        let (mut socket, _) = tungstenite::client("ws://localhost/feed/", self.connect()).expect("a WebSocket");
        let request = json!({"type": "subscribe", "product_ids": ["AAPL-XXX"], "channels": ["matches"]});
        socket.send(Message::text(request.to_string())).expect("a request");
        await_message(&mut socket, "subscriptions");
        socket
    }

    pub fn stop(mut self) {
        signals::terminate(self.process.id()).expect("a signal");
        let output = self.process.finish().expect("an exit");
        assert!(output.status.success(), "{output:?}");
    }
}

pub fn await_message(socket: &mut WebSocket<TcpStream>, kind: &str) {
    let wanted = format!("\"type\":\"{kind}\"");
    while !socket.read().expect("a message").to_string().contains(&wanted) {}
}
