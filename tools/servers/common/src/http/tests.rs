//! Where a connection runs, and when it is closed.

use super::*;
use crate::cpu_budget::CpuBudgets;
use crate::listener;
use axum::Extension;
use axum::http::Uri;
use std::io::{BufRead, BufReader, Read};
use std::net::TcpStream;
use std::sync::mpsc;
use tokio::runtime::Builder;

const NEVER: Duration = Duration::from_secs(3600);
const SOON: Duration = Duration::from_millis(50);
const UNLIMITED: Timeouts = Timeouts { lifetime: NEVER, ..Timeouts::single_request(NEVER) };
/// Far more than the kernel buffers.
const LARGE_BYTES: usize = 8 << 20;

/// Its responses name the threads on which their handler began and ended.
struct Server {
    acceptor: Acceptor,
    admissions: Arc<Admissions>,
    handshake: Runtime,
    public: Runtime,
    signed: Runtime,
}

impl Server {
    fn start(timeouts: Timeouts) -> Self {
        let [handshake, public, signed] = ["handshake", "public", "signed"]
            .map(|name| Builder::new_multi_thread().worker_threads(1).thread_name(name).enable_all().build().unwrap());
        let budgets = CpuBudgets::new(public.handle().clone(), 100);
        let for_keys = signed.handle().clone();
        let handler = move |Extension(connection): Extension<Arc<Connection>>, uri: Uri| async move {
            let thread = || std::thread::current().name().unwrap().to_owned();
            let first = thread();
            match uri.path() {
                "/signed" => {
                    assert!(connection.authenticate(1, &for_keys));
                    connection.moved().await;
                }
                "/revoked" => connection.end_authentication(),
                _ => {}
            }
            connection.meter(&budgets).await;
            if uri.path() == "/large" { "x".repeat(LARGE_BYTES) + "\n" } else { format!("{first} {}\n", thread()) }
        };
        let admissions = Admissions::new(ConnectionLimits::new(4));
        let http = HttpServer { tls: None, router: Router::new().fallback(handler), admissions, timeouts };
        let acceptor = http.accept(&handshake, &listener::bind(([127, 0, 0, 1], 0).into(), 64 << 10).unwrap()).unwrap();
        Self { acceptor, admissions: http.admissions, handshake, public, signed }
    }

    fn connect(&self) -> Peer {
        let stream = TcpStream::connect(self.acceptor.address).unwrap();
        stream.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
        Peer { stream: BufReader::new(stream), header: String::new() }
    }
}

struct Peer {
    stream: BufReader<TcpStream>,
    /// Of the last response.
    header: String,
}

impl Peer {
    fn send(&mut self, paths: &[&str]) {
        let requests = Vec::from_iter(paths.iter().map(|path| format!("GET {path} HTTP/1.1\r\n\r\n")));
        self.stream.get_mut().write_all(requests.concat().as_bytes()).unwrap();
    }

    fn read_header(&mut self) {
        self.header.clear();
        while !self.header.ends_with("\r\n\r\n") {
            assert_ne!(self.stream.read_line(&mut self.header).unwrap(), 0, "the connection is closed");
        }
    }

    fn read_body(&mut self) -> String {
        self.stream.by_ref().lines().next().unwrap().unwrap()
    }

    fn get(&mut self, path: &str) -> String {
        self.send(&[path]);
        self.read_header();
        self.read_body()
    }

    fn await_close(mut self) {
        assert_eq!(self.stream.read(&mut [0]).unwrap(), 0);
    }
}

/// Blocks a runtime's only thread until the result is dropped.
fn block(runtime: &Runtime) -> mpsc::SyncSender<()> {
    let (sender, receiver) = mpsc::sync_channel(0);
    runtime.spawn(async move { receiver.iter().count() });
    sender.send(()).unwrap();
    sender
}

#[test]
fn a_connection_moves_with_the_kind_of_its_requests_also_if_they_are_pipelined() {
    let server = Server::start(UNLIMITED);
    let cases = [
        ("/", "handshake public"),
        ("/signed", "handshake signed"),
        ("/", "signed public"),
        ("/signed", "signed signed"),
        ("/revoked", "signed public"),
        ("/", "handshake public"),
    ];
    let mut peer = server.connect();
    for (path, threads) in cases {
        assert_eq!(peer.get(path), threads);
    }
    peer.send(&cases.map(|(path, _)| path));
    for (_, threads) in cases {
        peer.read_header();
        assert_eq!(peer.read_body(), threads);
    }
}

/// Regression: an order waited for seconds behind the public requests of other connections.
#[test]
fn signed_and_public_requests_do_not_need_each_others_threads() {
    let server = Server::start(UNLIMITED);
    let public = block(&server.public);
    let mut bot = server.connect();
    bot.get("/signed");
    let _handshake = block(&server.handshake);
    bot.get("/signed");

    drop(public);
    bot.send(&["/large"]);
    bot.read_header();
    let signed = block(&server.signed);
    assert_eq!(bot.read_body().len(), LARGE_BYTES);

    drop(signed);
    let _public = block(&server.public);
    bot.get("/signed");
}

/// Regression: an idle signed connection was closed as early as any other, without an announcement.
#[test]
fn only_a_signed_connection_outlasts_the_idle_timeout_and_a_flood() {
    let server = Server::start(Timeouts { idle: SOON, ..UNLIMITED });
    let [mut bot, mut revoked, mut anonymous] = [(); 3].map(|()| server.connect());
    bot.get("/signed");
    bot.get("/");
    assert!(bot.header.contains("keep-alive: timeout=3598\r\n"), "{}", bot.header);
    revoked.get("/signed");
    revoked.get("/revoked");
    anonymous.get("/");
    revoked.await_close();
    anonymous.await_close();
    let [oldest, _rest @ ..] = [(); 8].map(|()| server.connect());
    oldest.await_close();
    bot.get("/signed");
}

#[test]
fn a_client_that_does_not_write_or_does_not_read_is_dropped() {
    Server::start(Timeouts { first_header: SOON, ..UNLIMITED }).connect().await_close();

    let server = Server::start(Timeouts { request: SOON, ..UNLIMITED });
    let mut peer = server.connect();
    peer.send(&["/large"]);
    peer.stream.fill_buf().unwrap();
    let closed = async { tokio::time::timeout(Duration::from_secs(60), server.admissions.until_at_most(0)).await };
    server.signed.block_on(closed).unwrap();
}

#[test]
fn the_end_of_the_lifetime_is_announced_in_a_response() {
    let server = Server::start(Timeouts { lifetime: SOON, ..UNLIMITED });
    let mut peer = server.connect();
    // Connections are accepted in order.
    server.connect().get("/");
    std::thread::sleep(2 * SOON);
    peer.get("/signed");
    assert!(peer.header.contains("connection: close\r\n"), "{}", peer.header);
    peer.await_close();
}
