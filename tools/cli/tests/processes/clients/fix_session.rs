//! `lockstep fix` as a process: logons, sequence numbers, restarts, TLS, and clients that misbehave.

use crate::support::admin::good;
use crate::support::fix::{Setup, Translator, assert_logout, buy, fixed_address, tls_client, tls_settings};
use crate::support::fixture::{Fixture, LAYOUT, plan, stop_cleanly};
use crate::support::process::{binary, run, shell, succeed};
use crate::support::raw::{Packet, Raw, login_packet, order};
use crate::support::wait::{TIMEOUT, wait_until};
use crate::venue::VenueOptions;
use lockstep_fix::testing::{Client, connect};
use lockstep_record::Side;
use lockstep_runtime::counters::CounterId;
use lockstep_test_venues::gateway::GatewayDir;
use lockstep_venue_runner::process::free_addresses;
use lockstep_wire::soup::{Login, RETAINED_SESSIONS};
use rustix::net::{AddressFamily, SocketType};
use std::fs;
use std::io::{ErrorKind, Write};
use std::net::{SocketAddr, TcpStream};

/// The defaults of a gateway could expire on a loaded host.
const TIMEOUTS: &str = "stale_after = \"1m\"\ngrace = \"2m\"";

#[test]
fn refused_logons_change_nothing() {
    let setup = Setup::new("");
    assert_logout(&setup.connect("T1").log_on("wrong"), "Password");
    assert_logout(&setup.connect("T1").log_on("longer-than-any-password"), "Password");
    let mut client = setup.log_on("T1");
    buy(&mut client, "a");

    let mut second = setup.connect("t1");
    second.send(&format!("35=A|98=0|108=30|141=Y|554={}", setup.password()));
    let second = std::thread::spawn(move || second.try_receive());
    wait_until("the second connection's end", || {
        client.send("35=1|112=alive");
        client.receive().assert_has("35=0");
        second.is_finished()
    });
    assert_eq!(second.join().expect("no panic"), None);
    let last = client.log_out()[0].assert_has("35=5").seq_num();

    assert_logout(&setup.connect("T1").log_on_with_reset("wrong"), "Password");
    let mut guesser = setup.connect("T1");
    guesser.next_seq_num = 2;
    guesser.send("35=A|98=0|108=30|554=wrong");
    assert_eq!(guesser.try_receive(), None, "it must not learn the expected number");
    setup.log_on_again(&mut client).assert_has(&format!("35=A|34={}", last + 1));
    assert_eq!(setup.translator.metric("logons_refused_total{reason=\"credentials\"}"), 4);
    assert_eq!(setup.translator.metric("logons_refused_total{reason=\"duplicate\"}"), 1);
}

#[test]
fn clean_restart_keeps_numbers_reports_and_missed_fills() {
    let mut setup = Setup::new("");
    let mut client = setup.log_on("T1");
    let accepted = buy(&mut client, "a");
    setup.translator.stop();
    assert_logout(&client.receive(), "stopping");
    setup.sell();
    setup.translator.restart();

    setup.log_on_again(&mut client).assert_has("35=A|34=4");
    client.receive().assert_has("35=8|34=5|11=a|150=F|32=100|39=2");
    client.send("35=2|7=1|16=2");
    client.receive().assert_has("35=4|34=1|123=Y|36=2");
    assert_eq!(client.receive().to_string(), accepted.to_string().replace("35=8|", "35=8|43=Y|"));
}

/// Regression: a silent connection locked the client's backup out for 73 s.
#[test]
fn logon_replaces_a_dead_connection() {
    let setup = Setup::new("");
    let mut dead = setup.log_on("T1");
    buy(&mut dead, "a");
    let mut backup = setup.connect("T1");
    wait_until("a Logon", || {
        backup.reconnect(setup.translator.address);
        backup.next_seq_num = dead.next_seq_num;
        backup.send(&format!("35=A|98=0|108=300|554={}", setup.password()));
        backup.try_receive().is_some_and(|message| message.get(35) == Some("A"))
    });
    backup.send("35=F|11=b|41=a");
    backup.receive().assert_has("150=4");
}

/// Regression: a first logon needs several logins, and each attempt gave up at the venue's limit and began again.
#[test]
fn throttled_logon_waits_for_the_venue() {
    let more = format!("{}\n[logins]\nuser_logins_max = 2\nlogin_period = \"300ms\"", plan().more);
    let (fixture, venue) = Fixture::serving(VenueOptions { more, ..plan() });
    let translator = Translator::start_with(&fixture.directory.path, venue.address, "");
    Client::connect(translator.address, "T1").log_on(&fixture.directory.password).assert_has("35=A");
    wait_until("the throttled login", || fixture.counter(CounterId::LoginsLimited) > 0);
}

#[test]
fn venue_lists_the_retained_sessions_without_superseding_a_login() {
    let (fixture, venue) = Fixture::serving(plan());
    let directory = &fixture.directory;
    for _ in 0..2 {
        good(directory, &["--yes", "close-day"]);
        good(directory, &["reopen-day"]);
    }
    let mut trader = Raw::logged_in(venue.address, directory, 1, 0);
    let list = |password: &str| {
        let mut asking = Raw::connect(venue.address);
        let login = Login::new("T1", password, 0).expect("a login");
        asking.send(&login_packet(&Login { session: RETAINED_SESSIONS, ..login }));
        asking.receive_until_closed()
    };
    let packets = list(&directory.password);
    let [Packet::Debug(first), Packet::Debug(second), Packet::Debug(third), Packet::Rejected(b'S')] = &packets[..]
    else {
        panic!("{packets:?}");
    };
    assert!(first.starts_with("retained session 20"), "{first}");
    assert_eq!([second, third], [&format!("{first}B"), &format!("{first}C")]);
    assert_eq!(list("wrong"), [Packet::Rejected(b'A')]);
    trader.message(&order(1, Side::Buy, 5_000));
    trader.receive_for(b'A', 1);
}

/// Regression: a crash lost fills, and an order with a long ClOrdID came back under its hash.
#[test]
fn crash_keeps_numbers_names_and_fills() {
    const ID: &str = "8c0e1f0a-5d0b-4c57-9a43-6f1f6d1f3b21";
    let mut setup = Setup::new("");
    let mut client = setup.log_on("T1");
    let accepted = buy(&mut client, ID);
    setup.translator.kill();
    setup.sell();
    setup.translator.restart();

    setup.log_on_again(&mut client).assert_has("35=A|34=3");
    client.receive().assert_has(&format!("34=4|11={ID}|150=F|6=1|37={}", accepted.get(37).expect("an OrderID")));
    client.send("35=2|7=2|16=2");
    assert_eq!(client.receive().to_string(), accepted.to_string().replace("35=8|", "35=8|43=Y|"));
}

#[test]
fn translator_without_state_requires_a_reset_and_repeats_the_fills_of_earlier_sessions() {
    let mut setup = Setup::new("");
    let mut client = setup.log_on("T1");
    buy(&mut client, "a");
    setup.sell();
    let fill = client.receive();
    setup.translator.kill();
    fs::remove_dir_all(setup.fixture.directory.path.join("fix.state.d")).expect("the state directory");
    good(&setup.fixture.directory, &["--yes", "close-day"]);
    good(&setup.fixture.directory, &["reopen-day"]);
    setup.translator.restart();

    // The refusal needs the password, but must not supersede the user's OUCH connection.
    let mut direct = Raw::logged_in(setup.venue.address, &setup.fixture.directory, 1, 0);
    assert_logout(&setup.log_on_again(&mut client), "ResetSeqNumFlag");
    direct.message(&order(100, Side::Buy, 5_000));
    direct.receive_for(b'A', 100);

    client.reconnect(setup.translator.address);
    client.log_on_with_reset(setup.password()).assert_has("35=A|34=1|141=Y");
    client.receive().assert_has(&format!("97=Y|11=a|150=F|31=1|17={}", fill.get(17).expect("an ExecID")));
    // This order's client has not asked for the instrument's scale.
    client.receive().assert_has("150=D|44=0.5");
}

#[test]
fn session_follows_the_stream_through_a_close_another_login_and_data_loss() {
    let setup = Setup::new("");
    let directory = &setup.fixture.directory;
    let mut present = setup.log_on("T1");
    let mut absent = setup.log_on("T2");
    buy(&mut absent, "a");
    absent.log_out();
    setup.sell();
    good(directory, &["--yes", "close-day"]);
    setup.log_on_again(&mut absent).assert_has("35=A|34=4");
    absent.receive().assert_has("35=8|11=a|150=F");
    // Regression: the Logout followed the fill at once, so a client could not request what it had missed.
    absent.send("35=2|7=2|16=2");
    absent.receive().assert_has("34=2|43=Y|11=a|150=0");
    present.send("35=D|11=closed|55=AAPL|54=1|38=100|40=2|44=1");
    present.receive().assert_has("11=closed|150=8|103=2");
    good(directory, &["reopen-day"]);
    buy(&mut present, "open");
    buy(&mut absent, "b");

    let _direct = Raw::logged_in(setup.venue.address, directory, 2, 0);
    assert_logout(&absent.receive(), "another connection");
    setup.log_on_again(&mut absent).assert_has("35=A|34=8");
    buy(&mut absent, "c");

    stop_cleanly(setup.venue);
    let rebuild = "lockstep journal archive data --out archive; rm data/journal/hard.state; \
        lockstep journal restore data --archive archive --rebuild";
    succeed(&mut shell(rebuild, &directory.path));
    let _venue = setup.fixture.start();
    absent.receive().assert_has("150=D|11=b");
    absent.receive().assert_has("150=D|11=c");
    assert_eq!(setup.translator.metric("states_discarded_total"), 0);
}

/// The fills of a trading session in which the client never logged on were not delivered, and its order was reported as
/// cancelled.
#[test]
fn missed_trading_session_is_replayed() {
    let setup = Setup::new("");
    let mut client = setup.log_on("T1");
    client.send("35=D|11=a|55=AAPL|54=1|38=200|40=2|44=1|59=1");
    client.receive().assert_has("150=0");
    client.log_out();
    for _ in 0..2 {
        good(&setup.fixture.directory, &["--yes", "close-day"]);
        good(&setup.fixture.directory, &["reopen-day"]);
        setup.sell();
    }
    setup.log_on_again(&mut client).assert_has("35=A|34=4");
    client.receive().assert_has("11=a|150=F|14=100");
    client.receive().assert_has("11=a|150=F|14=200|39=2");
    buy(&mut client, "b");
}

/// Regression: after a move to a second translator and back, a fill arrived again without a mark.
#[test]
fn client_that_returns_from_another_translator_resets_and_gets_marked_repeats() {
    let setup = Setup::new("");
    let directory = tempfile::tempdir().expect("a directory");
    let other = Translator::start_with(directory.path(), setup.venue.address, "");
    let mut client = setup.log_on("T1");
    client.log_out();
    client.reconnect(other.address);
    client.log_on_with_reset(setup.password()).assert_has("35=A");
    buy(&mut client, "a");
    setup.sell();
    let fill = client.receive();
    client.log_out();

    setup.log_on_again(&mut client).assert_has("35=A");
    client.receive().assert_has("35=2");
    assert_logout(&client.receive(), "ResetSeqNumFlag");
    client.reconnect(setup.translator.address);
    client.log_on_with_reset(setup.password()).assert_has("35=A");
    client.receive().assert_has("97=Y|11=a|150=0");
    client.receive().assert_has(&format!("97=Y|150=F|17={}", fill.get(17).expect("an ExecID")));
}

/// After a rename, another firm that was given the user name got the previous holder's reports and orders.
#[test]
fn state_does_not_follow_a_user_name_to_another_session() {
    let setup = Setup::new("");
    let mut clients = ["T1", "T2"].map(|user| setup.log_on(user));
    for (client, id) in clients.iter_mut().zip(["secret", "own"]) {
        buy(client, id);
        client.log_out();
    }
    good(&setup.fixture.directory, &["define", "session", "--id", "1", "--user", "OLD", "--rename"]);
    good(&setup.fixture.directory, &["define", "session", "--id", "2", "--user", "T1", "--rename"]);
    let client = &mut clients[0];
    assert_logout(&setup.log_on_again(client), "ResetSeqNumFlag");
    client.reconnect(setup.translator.address);
    client.log_on_with_reset(setup.password()).assert_has("35=A");
    client.receive().assert_has("35=B");
    client.receive().assert_has("150=D|11=own");
}

#[test]
fn gateway_of_another_partition_is_refused_at_logon() {
    let (fixture, [alfa, _]) = Fixture::initialized_with(&["--preset", "continuous"]);
    let venue = fixture.start();
    let translator = Translator::start_with(&fixture.directory.path, venue.address, "partition = 1");
    assert_logout(&Client::connect(translator.address, alfa.0).log_on(&alfa.1), "partition 0");
}

#[test]
fn gateway_gets_the_clients_address_and_its_crash_is_a_pause() {
    let more = format!("{LAYOUT}\n[logins]\naddress_failures_max = 2\nfailure_period = \"1h\"\n");
    let (fixture, _venue) = Fixture::serving(fixed_address(VenueOptions { more, ..plan() }));
    let directory = &fixture.directory;
    let password = &fixture.directory.password;
    let gateway = GatewayDir::for_venue(&directory.path.join("gateway"), directory, TIMEOUTS);
    let gateway = gateway.expect("its files");
    let text = fs::read_to_string(gateway.config()).expect("its configuration");
    fs::write(gateway.config(), text.replace("[network]\n", "[network]\nproxies = [\"127.0.0.2\"]\n"))
        .expect("a write");
    let process = gateway.start(binary()).expect("the gateway listens");
    let translator = Translator::start_with(&directory.path, gateway.address, "proxy_source = \"127.0.0.2\"");
    let from = |host: u8| {
        let socket =
            rustix::net::socket_with(AddressFamily::INET, SocketType::STREAM, rustix::net::SocketFlags::CLOEXEC, None);
        let socket = socket.expect("a socket");
        rustix::net::bind(&socket, &SocketAddr::from(([127, 0, 0, host], 0))).expect("a loopback address");
        rustix::net::connect(&socket, &translator.address).expect("the translator listens");
        let stream = TcpStream::from(socket);
        stream.set_read_timeout(Some(TIMEOUT)).expect("a timeout");
        Client::over(stream, "T1")
    };
    for password in ["wrong", "wrong", password] {
        assert_logout(&from(66).log_on(password), "too many failed logons");
    }
    wait_until("the throttled login", || fixture.counter(CounterId::LoginsLimited) > 0);
    let mut stale = from(67);
    stale.next_seq_num = 9;
    assert_logout(&stale.log_on(password), "ResetSeqNumFlag");
    let mut client = from(67);
    client.log_on(password).assert_has("35=A");
    buy(&mut client, "a");

    process.kill().expect("an exit");
    wait_until("the lost connection", || translator.metric("gateway_reconnects_total") > 0);
    client.send("35=1|112=alive");
    client.receive().assert_has("35=0|112=alive");
    let _process = gateway.start(binary()).expect("the gateway listens");
    buy(&mut client, "b");
}

#[test]
fn logon_is_refused_while_no_gateway_answers() {
    let directory = tempfile::tempdir().expect("a directory");
    let nobody = free_addresses(1).expect("an address")[0];
    let translator = Translator::start_with(directory.path(), nobody, "gateway_timeout = \"50ms\"");
    assert_logout(&Client::connect(translator.address, "T1").log_on("secret"), "not available");
}

#[test]
fn misbehaving_clients_harm_only_their_own_connection() {
    let setup = Setup::new("stall_timeout = \"1s\"");
    let mut healthy = setup.log_on("T1");
    for bytes in [&b"GET / HTTP/1.1\r\n\r\n"[..], b"8=FIX.4.4\x019=999999999\x01"] {
        let mut unauthenticated = setup.connect("T2");
        unauthenticated.stream.write_all(bytes).expect("an open connection");
        assert_eq!(unauthenticated.try_receive(), None);
    }

    let mut garbling = setup.log_on("T2");
    garbling.stream.write_all(&b"8=FIX garbage ".repeat(20_000)).expect("an open connection");
    buy(&mut healthy, "a");
    buy(&mut garbling, "a");
    garbling.stream.write_all(b"8=FIX.4.4\x019=999999999\x01").expect("an open connection");
    assert_logout(&garbling.receive(), "BodyLength");

    // It floods without reading, until the translator closes the connection.
    let mut stalled = setup.log_on("T3");
    let flood = std::thread::spawn(move || {
        loop {
            let request = stalled.encode(&format!("35=1|112={}", "x".repeat(4000)));
            if let Err(error) = stalled.stream.write_all(&request) {
                return error.kind();
            }
        }
    });
    buy(&mut healthy, "b");
    assert_ne!(flood.join().expect("no panic"), ErrorKind::WouldBlock);
    assert_eq!(setup.translator.metric("stalled_clients_total"), 1);
    buy(&mut healthy, "c");
}

/// Regression: silent sockets took every slot.
#[test]
fn silent_sockets_make_way_for_a_logon() {
    for limit in ["logons_per_address_max = 2", "connections_max = 4"] {
        silent_sockets_are_evicted(&Setup::new(limit));
    }
}

fn silent_sockets_are_evicted(setup: &Setup) {
    let mut sessions = Vec::from(["T1", "T2"].map(|user| setup.log_on(user)));
    let idle = [(); 3].map(|()| connect(setup.translator.address));
    wait_until("an eviction", || setup.translator.metric("logons_refused_total{reason=\"limit\"}") > 0);
    sessions.push(setup.log_on("T3"));
    buy(&mut sessions[0], "a");
    drop(idle);
    wait_until("their end", || setup.translator.metric("connections") == 3);
}

#[test]
fn client_trades_over_tls() {
    let setup = Setup::new(&tls_settings());
    let mut plain = setup.connect("T1").stream;
    plain.write_all(&lockstep_fix::testing::encode("35=A")).expect("an open connection");
    wait_until("a failed handshake", || setup.translator.metric("logons_refused_total{reason=\"tls\"}") == 1);

    let mut client = tls_client(&setup, "T1");
    client.log_on(setup.password()).assert_has("35=A");
    buy(&mut client, "a");
    client.log_out()[0].assert_has("35=5");
}

#[test]
fn invalid_configuration_is_reported_with_its_key() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("fix.toml");
    for (text, expected) in [
        ("gateways = [\"no port\"]", "`gateways`"),
        ("gateways = [\"127.0.0.1:1\"]\n[tls]\ncertificate = \"missing.pem\"\nkey = \"k\"", "`tls.certificate`"),
    ] {
        fs::write(&path, text).expect("a write");
        let output = run(&["fix", "--check-config", "--config", path.to_str().expect("UTF-8")]);
        assert_eq!(output.status.code(), Some(10), "{output:?}");
        assert!(String::from_utf8_lossy(&output.stderr).contains(expected), "{output:?}");
    }
}
