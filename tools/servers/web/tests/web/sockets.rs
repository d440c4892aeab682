//! The server, with real WebSocket and HTTP clients.

use crate::harness::{BTC, SECOND, SESSION, Venue, View, instrument, subscribe, text};
use lockstep_client::feed::FeedEvent;
use lockstep_web::{Limits, REQUEST_BYTES_MAX, SUBSCRIPTIONS_MAX, Server};
use serde_json::{Value, json};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};
use tungstenite::{Message, WebSocket};

const TIMEOUT: Duration = Duration::from_secs(60);

/// A server whose venue has sent nothing yet.
fn start(limits: Limits) -> (Venue, Server) {
    let mut venue = Venue::new(limits, vec![instrument(1, BTC), instrument(2, "AAPL")]);
    venue.monotonic_ns = None;
    venue.midnight = venue.now().unix_ns - venue.time_ns;
    let mut server = Server::new(&venue.hub).unwrap();
    server.accept(&lockstep_web::listen(([127, 0, 0, 1], 0).into()).unwrap()).unwrap();
    (venue, server)
}

fn connect(server: &Server) -> TcpStream {
    let stream = TcpStream::connect(server.address().unwrap()).unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    stream
}

fn get(server: &Server, path: &str) -> (u16, Value) {
    let mut stream = connect(server);
    let request = format!("GET {path} HTTP/1.1\r\nhost: test\r\nconnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).unwrap();
    response(stream)
}

fn response(mut stream: TcpStream) -> (u16, Value) {
    let mut text = String::new();
    stream.read_to_string(&mut text).unwrap();
    let (_, body) = text.split_once("\r\n\r\n").unwrap();
    (text[9..12].parse().unwrap(), serde_json::from_str(body).unwrap())
}

/// Runs the hub's timers, as the upstream thread would, while `test` runs.
fn with_timers<T>(venue: &mut Venue, test: impl FnOnce(&mut Venue) -> T + Send) -> T
where
    T: Send,
{
    let hub = venue.hub.clone();
    std::thread::scope(|scope| {
        let test = scope.spawn(|| test(venue));
        while !test.is_finished() {
            let timeout = hub.lock().poll(lockstep_web::Now::read());
            std::thread::sleep(timeout);
        }
        test.join().unwrap()
    })
}

struct Socket {
    socket: WebSocket<TcpStream>,
    view: View,
}

impl Socket {
    fn open(server: &Server) -> Self {
        let (socket, _) = tungstenite::client("ws://test/", connect(server)).unwrap();
        Self { socket, view: View::default() }
    }

    fn subscribed(server: &Server, channels: &[&str]) -> Self {
        let mut it = Self::open(server);
        it.send(&subscribe(BTC, channels));
        assert_eq!(it.read().unwrap()["type"], "subscriptions");
        it
    }

    fn send(&mut self, text: &str) {
        self.socket.send(Message::text(text)).unwrap();
    }

    /// The next message, or the code and reason of the close.
    fn read(&mut self) -> Result<Value, (u16, String)> {
        loop {
            match self.socket.read().unwrap() {
                Message::Text(text) => {
                    let message = serde_json::from_str(&text).unwrap();
                    self.view.apply(&message);
                    return Ok(message);
                }
                Message::Close(Some(frame)) => {
                    return Err((frame.code.into(), frame.reason.to_string()));
                }
                _ => {}
            }
        }
    }
}

#[test]
fn rest_serves_the_market_and_reports_staleness() {
    let (mut venue, server) = start(Limits::default());
    let status = |path: &str| get(&server, path).0;
    assert_eq!(["/ready", "/products", "/time"].map(status), [503, 503, 200]);
    venue.join(SESSION, 100, &[(b'B', 100, 1), (b'B', 100, 2), (b'B', 99, 4)]);
    let ask = venue.add(b'S', 101, 9);
    (1..=3).for_each(|size| venue.execute(ask, size));

    let body = |path: &str| {
        let (status, body) = get(&server, path);
        assert_eq!(status, 200, "{path}: {body}");
        body
    };
    let products = body("/products");
    assert_eq!((&products[0], &products[1]["id"]), (&body("/products/BTC-USD"), &json!("AAPL-XXX")));
    let fields = ["base_currency", "quote_currency", "base_increment", "quote_increment", "status"];
    assert_eq!(fields.map(|name| text(&products[0][name])), ["BTC", "USD", "0.001", "0.01", "online"]);
    assert_eq!(products[0]["trading_disabled"], false);
    assert_eq!(body("/currencies").as_array().unwrap().len(), 4);
    assert_eq!(body("/products/BTC-USD/book")["bids"], json!([["1.00", "0.003", 2]]));
    assert_eq!(body("/products/BTC-USD/book?level=2")["bids"][1], json!(["0.99", "0.004", 1]));
    venue.send(&venue.action(b'Q'));
    assert_eq!(body("/products/BTC-USD/book?level=2")["auction_mode"], true, "not an earlier response");
    let ticker = body("/products/BTC-USD/ticker");
    assert_eq!(["price", "size", "bid", "volume"].map(|name| text(&ticker[name])), ["1.01", "0.003", "1.00", "0.006"]);
    for (query, ids) in [("", &[3, 2, 1][..]), ("limit=1&after=3", &[2]), ("limit=1&before=1", &[2])] {
        let trades = body(&format!("/products/BTC-USD/trades?{query}"));
        let trades = trades.as_array().unwrap().iter();
        assert_eq!(trades.map(|it| it["trade_id"].as_u64().unwrap()).collect::<Vec<_>>(), ids);
    }

    // Some libraries append a slash, or a parameter against caches.
    for path in ["", "/BTC-USD", "/spark-lines", "/BTC-USD/book", "/BTC-USD/trades", "/BTC-USD/candles"] {
        assert_eq!(body(&format!("/products{path}/?no-cache=1.5")), body(&format!("/products{path}")));
    }

    let bad =
        ["/", "/products/BTC-USD/book?level=3", "/products/BTC-USD/book?level=x", "/products/BTC-USD/trades?limit=0"];
    assert_eq!(bad.map(status), [400; 4]);
    assert_eq!(["/products/NO-PE", "/products/NO-PE/book?level=2", "/orders"].map(status), [404; 3]);
    venue.event(FeedEvent::Stale);
    for path in ["/ready", "/products/BTC-USD/book", "/products/BTC-USD/ticker", "/products/BTC-USD/trades"] {
        let (status, body) = get(&server, path);
        assert!(status == 503 && text(&body["message"]).contains("stale"), "{path}: {body}");
    }
    assert_eq!(status("/products"), 200);
}

#[test]
fn rest_serves_candles_statistics_and_cursors() {
    let (mut venue, server) = start(Limits::default());
    // The trades are in the future, so that they are in the ticker's window whatever the clock does.
    venue.midnight = 4_102_444_800 * SECOND;
    venue.join(SESSION, 100, &[]);
    for (seconds, price) in [(0, 200), (59, 100), (1, 400), (240, 300)] {
        venue.time_ns += seconds * SECOND;
        venue.trade_hidden(price, 500);
    }
    let body = |path: &str| get(&server, &format!("/products/{path}")).1;
    let ten = 4_102_480_800_u64;
    let first = json!([ten, 1.0, 2.0, 2.0, 1.0, 1.0]);
    let second = json!([ten + 60, 4.0, 4.0, 4.0, 4.0, 0.5]);
    for range in [
        "start=2100-01-01T10:00:00.000Z&end=2100-01-01T10:04:59Z",
        "start=2100-01-01T10:00:00&end=2100-01-01T10:01:00",
        "start=4102480800&end=4102480860",
    ] {
        assert_eq!(body(&format!("BTC-USD/candles?{range}")), json!([second, first]), "{range}");
    }
    let hour = json!([[ten, 1.0, 4.0, 2.0, 3.0, 2.0]]);
    assert_eq!(body("BTC-USD/candles?granularity=900"), hour);
    assert_eq!(body("spark-lines"), json!({ "BTC-USD": hour, "AAPL-XXX": [] }));
    let stats = body("BTC-USD/stats");
    let fields = ["open", "high", "low", "last", "volume"].map(|name| text(&stats[name]));
    assert_eq!(fields, ["2.00", "4.00", "1.00", "3.00", "2.000"]);
    for query in ["granularity=61", "start=x&end=1", "start=2&end=1", "start=0&end=18001"] {
        assert_eq!(get(&server, &format!("/products/BTC-USD/candles?{query}")).0, 400, "{query}");
    }

    let head = |query: &str| {
        let mut stream = connect(&server);
        let mut text = String::new();
        write!(stream, "GET /products/BTC-USD/trades?{query} HTTP/1.0\r\n\r\n").unwrap();
        stream.read_to_string(&mut text).unwrap();
        text.lines().filter(|line| line.starts_with("cb-")).collect::<Vec<_>>().join(", ")
    };
    assert_eq!(
        ["limit=2", "after=2", "after=1"].map(head),
        ["cb-before: 4, cb-after: 3", "cb-before: 1, cb-after: 1", ""]
    );

    // Candles outlive a gap.
    venue.join(SESSION, 9_000, &[]);
    assert_eq!(body("BTC-USD/candles?granularity=3600"), hour);
}

#[test]
fn a_connection_survives_bad_requests_and_gets_a_large_snapshot_and_a_clean_close() {
    let (mut venue, server) = start(Limits::default());
    let orders: Vec<_> = (1..=5_000).map(|price| (b'B', price, 1)).collect();
    venue.join(SESSION, 100, &orders);
    let mut client = Socket::open(&server);
    for request in ["not JSON", &subscribe("NO-PE", &["level2"])] {
        client.send(request);
        assert_eq!(client.read().unwrap()["type"], "error");
    }
    client.socket.send(Message::Ping("x".into())).unwrap();
    assert_eq!(client.socket.read().unwrap(), Message::Pong("x".into()));
    client.send(&subscribe(BTC, &["level2"]));
    with_timers(&mut venue, |_| (0..2).for_each(|_| drop(client.read().unwrap())));
    assert_eq!(client.view.levels.len(), 5_000);

    let mut verbose = Socket::open(&server);
    verbose.send(&" ".repeat(REQUEST_BYTES_MAX + 1));
    assert_eq!(verbose.read().unwrap_err().0, 1009);
    server.stop();
    assert_eq!(client.read().unwrap_err().0, 1001);
}

#[test]
fn a_websocket_counts_towards_the_connection_limit_until_it_ends() {
    let (_venue, server) = start(Limits { connections_max: 1, ..Limits::default() });
    let mut client = Socket::open(&server);
    client.send("{}");
    client.read().unwrap();
    assert_eq!(response(connect(&server)), (503, json!({ "message": "too many connections" })));
    drop(client);
    let until = Instant::now() + TIMEOUT;
    while tungstenite::client("ws://test/", connect(&server)).is_err() {
        assert!(Instant::now() < until, "the connection was not released");
        std::thread::sleep(Duration::from_millis(10));
    }
}

/// Regression: idle connections kept `/ready` at 503, which makes a load balancer remove the feed.
#[test]
fn idle_clients_cannot_keep_out_a_health_check() {
    let (_venue, server) = start(Limits { connections_max: 8, ..Limits::default() });
    let _websockets = [(); 7].map(|()| Socket::open(&server));
    assert!(tungstenite::client("ws://test/", connect(&server)).is_err());
    let _idle = [(); 8].map(|()| connect(&server));
    assert_eq!(get(&server, "/time").0, 200);
}

#[test]
fn stalled_subscribers_are_closed_and_the_others_miss_nothing() {
    const BACKLOG_BYTES: usize = 64 << 10;
    // About 1.7 MB: several times what the kernel buffers for a connection.
    const TRADES: usize = 8_000;
    let (mut venue, server) = start(Limits { backlog_bytes_max: BACKLOG_BYTES, ..Limits::default() });
    venue.join(SESSION, 100, &[]);
    let subscriber = |_| Socket::subscribed(&server, &["matches"]);
    let mut healthy: [_; 3] = std::array::from_fn(subscriber);
    let stalled: [_; 2] = std::array::from_fn(subscriber);
    while healthy[0].view.match_count < TRADES {
        (0..100).for_each(|_| venue.trade_hidden(100, 1));
        assert!(venue.hub.lock().unsent_bytes() < 8 * BACKLOG_BYTES);
        for client in &mut healthy {
            (0..100).for_each(|_| drop(client.read().unwrap()));
        }
    }
    for mut client in stalled {
        let (code, reason) = std::iter::repeat_with(|| client.read()).find_map(Result::err).unwrap();
        assert!(code == 1008 && reason.starts_with("slow consumer"), "{reason}");
        assert!((100..TRADES).contains(&client.view.match_count), "it stalled, with full buffers");
    }
}

/// The kept copy of a large response once counted as unsent, so that `/trades` was refused from then on.
#[test]
fn a_book_larger_than_the_memory_limit_does_not_block_later_requests() {
    let (mut venue, server) = start(Limits { memory_bytes_max: 64 << 10, ..Limits::default() });
    let orders: Vec<_> = (1..=2_000).map(|price| (b'B', price, 1)).collect();
    venue.join(SESSION, 100, &orders);
    assert_eq!(get(&server, "/products/BTC-USD/book?level=2").0, 200);
    assert_eq!(get(&server, "/products/BTC-USD/trades").0, 200);
}

#[test]
fn endless_fragments_of_one_request_are_throttled() {
    let (_venue, server) = start(Limits::default());
    let began = Instant::now();
    let mut client = Socket::open(&server);
    // Empty masked frames: Text, 66,000 bytes of continuations, and the final one.
    let frame = |first: u8| [first, 0x80, 0, 0, 0, 0];
    let frames = [&frame(0x01)[..], &frame(0x00).repeat(11_000), &frame(0x80)].concat();
    client.socket.get_mut().write_all(&frames).unwrap();
    assert_eq!(client.read().unwrap()["type"], "error");
    assert!(began.elapsed() > Duration::from_secs(1));
}

/// Regression: with more than 1,024 products the subscription was refused.
#[test]
fn the_status_channel_has_any_number_of_products() {
    let (mut venue, server) = start(Limits { backlog_bytes_max: 64 << 10, ..Limits::default() });
    let ids = 1..=SUBSCRIPTIONS_MAX as u16 + 1;
    venue.instruments = ids.clone().map(|id| instrument(id, &format!("M{id}"))).collect();
    venue.join(SESSION, 100, &[]);
    let mut client = Socket::open(&server);
    client.send(r#"{"type":"subscribe","channels":[{"name":"status"}]}"#);
    assert_eq!(client.read().unwrap()["channels"], json!([{"name": "status", "product_ids": ["*"]}]));
    for id in ids {
        assert_eq!(client.read().unwrap()["products"][0]["instrument_id"], id);
    }
}
