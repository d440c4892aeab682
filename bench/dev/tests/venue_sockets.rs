//! Tests trading clients and the market replay over real sockets.
//!
//! The test server crashes with requests in flight and keeps its streams, like a venue with a
//! journal.

use crate::common::{Durable, Server};
use lockstep_bench::load::options::{LoadOptions, Pace};
use lockstep_bench::load::run::run as run_load;
use lockstep_bench::load::schedule::Profile;
use lockstep_bench::load::stream::{Market, Mix};
use lockstep_bench::measure::thread::Idle;
use lockstep_client::request::TimeInForce;
use lockstep_client::{Change, NewOrder, Phase, RequestError, Trader, TraderLimits, Traders};
use lockstep_dev::market::lobster::LobsterFiles;
use lockstep_dev::market::replay::ReplayOptions;
use lockstep_dev::market::rows::LobsterRecording;
use lockstep_dev::market::run::run;
use lockstep_dev::market::sockets::{SocketLink, SocketOptions};
use lockstep_net::probe;
use lockstep_net::{AnyDriver, DriverKind, Limits};
use lockstep_record::{Price, Quantity, SessionId, Side};
use lockstep_venue_runner::random::Random;
use lockstep_wire::soup::Login;
use std::assert_matches;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

const SYMBOL: [u8; 8] = *b"TEST    ";
const USERS: [[u8; 6]; 3] = [*b"MAKER ", *b"TAKER ", *b"REVEAL"];
const TIMEOUT: Duration = Duration::from_secs(20);

fn drivers() -> Vec<DriverKind> {
    let report = probe();
    match &report.io_uring {
        Ok(()) => vec![DriverKind::Epoll, DriverKind::IoUring],
        Err(error) => {
            println!("SKIP: no io_uring here: {error}");
            vec![DriverKind::Epoll]
        }
    }
}

fn login(user: [u8; 6]) -> Login {
    let user = std::str::from_utf8(&user).expect("text").trim();
    Login::new(user, "SECRET", 0).expect("valid")
}

fn traders(kind: DriverKind) -> Traders<AnyDriver> {
    let driver = AnyDriver::new(kind, &Limits::default()).expect("driver");
    let limits = TraderLimits { stale_after: Duration::MAX, ..TraderLimits::default() };
    let mut traders = Traders::new(driver, limits, true);
    USERS.iter().for_each(|user| {
        traders.add(login(*user));
    });
    traders
}

fn poll_until(traders: &mut Traders<AnyDriver>, what: &str, done: impl Fn(&Traders<AnyDriver>) -> bool) {
    let started = Instant::now();
    while !done(traders) {
        let work = traders.poll(&mut |_, _| {}).expect("a valid venue");
        if work == 0 {
            traders.wait(Duration::from_millis(1));
        }
        let state = || -> Vec<_> {
            let describe = |trader: &Trader| (trader.phase(), trader.last_end(), trader.history().next_number());
            traders.traders().iter().map(describe).collect()
        };
        assert!(started.elapsed() < TIMEOUT, "waited for {what}: {:?}", state());
    }
}

/// Sends one random request for one trader. Whether the venue accepts it does not matter here.
fn send_one(traders: &mut Traders<AnyDriver>, random: &mut Random) -> Result<(), RequestError> {
    let trader = random.below(3) as usize;
    let user_ref = 1 + random.below(u64::from(traders.traders()[trader].next_user_ref())) as u32;
    let price = Price(10_000 + random.below(10).cast_signed());
    match random.below(10) {
        0..6 => {
            let order = NewOrder {
                side: if random.chance(500) { Side::Buy } else { Side::Sell },
                quantity: Quantity(1 + random.below(100) as u32),
                time_in_force: TimeInForce::ioc_if(random.chance(200)),
                ..NewOrder::day(Side::Buy, Quantity::ZERO, SYMBOL, price)
            };
            traders.enter(trader, &order).map(drop)
        }
        6..9 => traders.cancel(trader, user_ref, Quantity(random.below(3) as u32)),
        _ => traders.replace(trader, user_ref, Quantity(50), price, TimeInForce::Day).map(drop),
    }
}

#[test]
fn traders_receive_everything_exactly_once_across_crashes() {
    for kind in drivers() {
        let durable = Durable::new(&USERS, &[SYMBOL]);
        let mut traders = traders(kind);
        let mut random = Random::new(42);
        for round in 0..6 {
            // Every second server crashes early, while the clients are still resending their
            // unacknowledged requests.
            let lives = if round % 2 == 0 { 400 + 37 * round } else { 40 };
            let died_at = durable.lock().expect("lock").requests + lives;
            durable.lock().expect("lock").dies_after = died_at;
            let server = Server::start(&durable, kind);
            traders.connect(server.address).expect("connect");
            // Sends small bursts until the server has crashed, so that many requests are in flight
            // at that moment.
            let started = Instant::now();
            while !server.is_dead() || !traders.are_down() {
                assert!(started.elapsed() < TIMEOUT, "the server did not crash");
                for _ in 0..20 {
                    match send_one(&mut traders, &mut random) {
                        Ok(()) | Err(RequestError::NotReady { .. } | RequestError::Send(_)) => {}
                        Err(error) => panic!("{error}"),
                    }
                }
                traders.poll(&mut |_, _| {}).expect("a valid venue");
                std::thread::yield_now();
            }
        }
        durable.lock().expect("lock").dies_after = u64::MAX;
        let received: u64 = traders.traders().iter().map(|trader| trader.history().count()).sum();
        // The last server replays the whole day to every client.
        let server = Server::start(&durable, kind);
        traders.rewind();
        traders.connect(server.address).expect("connect");
        poll_until(&mut traders, "ready", Traders::are_ready);
        (0..USERS.len()).for_each(|trader| traders.send_barrier(trader).expect("sent"));
        poll_until(&mut traders, "the responses", |traders| traders.unanswered_count() == 0);
        // Executions caused by other traders' last requests may still be in flight.
        let published: Vec<u64> =
            durable.lock().expect("lock").streams.iter().map(|stream| stream.len() as u64).collect();
        poll_until(&mut traders, "the end", |traders| {
            traders.traders().iter().zip(&published).all(|(trader, published)| trader.history().count() >= *published)
        });
        let verified: u64 = traders.traders().iter().map(|trader| trader.verified_count()).sum();
        let resent: u64 = traders.traders().iter().map(|trader| trader.resent_count()).sum();
        assert_eq!(verified, received, "every received message must be replayed identically");
        assert!(resent > 50, "{resent} requests were in doubt");
        check_accounts(&traders, &durable.lock().expect("lock"));
    }
}

/// Compares the traders' records with the venue's streams and order books.
fn check_accounts(traders: &Traders<AnyDriver>, durable: &Durable) {
    let machine = durable.venue.machine();
    machine.check_invariants().expect("valid books");
    for (session, trader) in traders.traders().iter().enumerate() {
        assert_eq!(trader.phase(), Phase::Ready);
        assert_eq!(trader.history().count(), durable.streams[session].len() as u64);
        // No user reference was used twice, and the venue has none that the trader did not use.
        let tally = trader.orders().tally();
        let used = u64::from(trader.next_user_ref()) - 1;
        assert!(tally.accepted > 20 && tally.accepted + tally.replaced + tally.rejected <= used, "{tally:?}");
        let id = SessionId(session as u32 + 1);
        assert!(u64::from(machine.last_user_ref(id, 0)) <= used);
        let tracked: BTreeMap<u32, Quantity> = trader
            .orders()
            .iter()
            .filter(|(_, order)| !order.open.is_zero())
            .map(|(id, order)| (id.user_ref, order.open))
            .collect();
        let resting: BTreeMap<u32, Quantity> =
            machine.open_orders(id).map(|order| (order.user_ref.number, order.open)).collect();
        assert_eq!(tracked, resting, "the trader's open orders must match the venue's");
    }
}

#[test]
fn requests_before_the_trader_is_ready_are_refused() {
    let mut traders = traders(DriverKind::Auto);
    let error = traders.cancel(0, 1, Quantity::ZERO).expect_err("not connected");
    assert_matches!(error, RequestError::NotReady { trader: 0, phase: Phase::Down }, "{error}");
}

#[test]
fn changes_are_observed_in_the_order_of_the_messages() {
    let durable = Durable::new(&USERS, &[SYMBOL]);
    let server = Server::start(&durable, DriverKind::Auto);
    let mut traders = traders(DriverKind::Auto);
    traders.connect(server.address).expect("connect");
    poll_until(&mut traders, "ready", Traders::are_ready);
    let order = |side| NewOrder::day(side, Quantity(10), SYMBOL, Price(100));
    traders.enter(0, &order(Side::Buy)).expect("sent");
    poll_until(&mut traders, "the response", |traders| traders.unanswered_count() == 0);
    traders.enter(1, &order(Side::Sell)).expect("sent");
    let mut executed = [0; 3];
    let started = Instant::now();
    while executed != [10, 10, 0] {
        let mut observe = |trader: usize, change: &Change| {
            if let Change::Reduced { by, .. } = change {
                executed[trader] += by.0;
            }
        };
        traders.poll(&mut observe).expect("a valid venue");
        assert!(started.elapsed() < TIMEOUT, "{executed:?}");
    }
    traders.log_out();
    poll_until(&mut traders, "the logout", Traders::are_down);
}

fn link(server: &Server, driver: DriverKind) -> SocketLink {
    let options = SocketOptions { address: server.address, logins: USERS.map(login), driver, idle: Idle::Yield };
    SocketLink::connect(&options).expect("logged in")
}

/// Returns a short recording of a book with two levels, which contains every kind of row.
fn small_files() -> LobsterFiles {
    let rows = [
        ("1.0,1,1,10,10000,1", "10500,5,10000,10,10600,6,9900,20"),
        ("1.0,1,2,7,10000,1", "10500,5,10000,17,10600,6,9900,20"),
        ("1.0,1,3,8,10100,1", "10500,5,10100,8,10600,6,10000,17"),
        ("1.0,4,3,3,10100,1", "10500,5,10100,5,10600,6,10000,17"),
        ("1.0,4,3,5,10100,1", "10500,5,10000,17,10600,6,9900,30"),
        ("1.0,2,2,3,10000,1", "10500,5,10000,14,10600,6,9900,30"),
        ("1.0,5,0,9,10300,-1", "10500,5,10000,14,10600,6,9900,30"),
        ("1.0,3,50,5,10500,-1", "10600,6,10000,14,10700,1,9900,30"),
    ];
    let column = |pick: fn(&(&str, &str)) -> String| rows.iter().map(pick).collect::<String>().into_bytes();
    LobsterFiles::from_bytes(
        ("m.csv".into(), column(|row| format!("{}\n", row.0))),
        ("b.csv".into(), column(|row| format!("{}\n", row.1))),
    )
}

#[test]
fn the_replay_runs_over_sockets_and_again_on_the_same_day() {
    for kind in drivers() {
        let durable = Durable::new(&USERS, &[SYMBOL]);
        let server = Server::start(&durable, kind);
        let mut hashes = Vec::new();
        for _ in 0..2 {
            let mut link = link(&server, kind);
            let options = ReplayOptions { last_user_refs: link.last_user_refs(), ..ReplayOptions::default() };
            let recording = LobsterRecording::new(small_files(), SYMBOL);
            let report = run(recording, &mut link, options, &mut |_| {}).expect("link");
            assert!(report.is_clean() && report.compared.rows == 7, "{report}");
            hashes.push(report.compared.hash);
            link.log_out();
        }
        assert_eq!(hashes[0], hashes[1]);
    }
}

#[test]
fn a_real_file_runs_over_sockets() {
    let name = "data/AAPL_2012-06-21_34200000_57600000_message_10_head.csv.xz";
    let Some(path) = lockstep_test_venues::test_data::file(name) else {
        return;
    };
    let symbol = *b"AAPL    ";
    let durable = Durable::new(&USERS, &[symbol]);
    let server = Server::start(&durable, DriverKind::Auto);
    let mut link = link(&server, DriverKind::Auto);
    let files = LobsterFiles::open(&path).expect("readable");
    let recording = LobsterRecording::new(files, symbol);
    let report = run(recording, &mut link, ReplayOptions::default(), &mut |_| {}).expect("link");
    assert!(report.is_clean() && report.compared.rows >= 950, "{report}");
}

fn load_options(address: SocketAddr, driver: DriverKind, logins: Vec<Login>) -> LoadOptions {
    LoadOptions {
        address,
        other_addresses: Vec::new(),
        driver,
        logins,
        idle_logins: Vec::new(),
        markets: vec![Market::plain(SYMBOL)],
        pace: Pace::Rate { per_s: 4_000 },
        profile: Profile::Even,
        mix: Mix::default(),
        seed: 3,
        warm_up: Duration::from_millis(50),
        duration: Duration::from_millis(450),
        in_flight_max: 4_000,
        resting_max: 50,
        core: None,
        idle: Idle::Park,
        policy: "none".to_owned(),
        server_layout: "test server".to_owned(),
        counters: None,
        venue_pid: None,
    }
}

#[test]
fn the_load_generator_trades_with_a_matching_engine() {
    for kind in drivers() {
        let durable = Durable::new(&USERS, &[SYMBOL]);
        let server = Server::start(&durable, kind);
        let options = load_options(server.address, kind, USERS.map(login).to_vec());
        let report = run_load(&options).expect("run").report;
        let counts = report.counts;
        assert_eq!((counts.sent, counts.completed), (2_000, 2_000), "{report}");
        assert_eq!((counts.unfilled, counts.rejected, counts.out_of_order), (0, 0, 0), "{report}");
        assert_eq!(report.classes.len(), 4, "{report}");
        assert!(counts.executions > 100, "{report}");
        assert_eq!(durable.lock().expect("lock").venue.machine().open_order_count(), 0);
        let again = run_load(&options).expect("run").report;
        assert_eq!((again.counts.sent, again.counts.completed), (2_000, 2_000), "{again}");
        assert_eq!(
            again.request_hash, report.request_hash,
            "the requests must be equal apart from their user references"
        );
    }
}
