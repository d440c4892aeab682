//! A gateway upgrades itself while its clients trade.

mod faults;
mod hosting;

use crate::support::bypass::wire;
use crate::support::handover::{Load, Rig, trade};
use crate::support::process::{binary, from_environment};
use crate::support::raw::{Packet, Raw, bid, login_packet, packet};
use crate::support::systemd::Manager;
use crate::support::wait::wait_until;
use lockstep_gateway::handover::{Message, VERSIONS, Versions};
use lockstep_runtime::counters::CounterId;
use lockstep_runtime::process::signals;
use lockstep_venue_runner::child::WithDeadline;
use lockstep_xdp::VirtualWire;
use std::assert_matches;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::process::Command;

/// With the default, the descriptors need two frames. `--nocapture` shows the pauses.
#[test]
fn clients_trade_through_upgrades_between_all_drivers() {
    let clients = from_environment("LOCKSTEP_HANDOVER_CLIENTS", 130) as u32;
    let rig = Rig::new(clients + 1);
    let mut first = rig.start(Command::new(binary()));
    let load = Load::start((1..=clients).map(|session| rig.log_in(session)).collect());
    // Half a login, and later half an order.
    let mut slow = Raw::connect(rig.gateway.address);
    let login = login_packet(&rig.fixture.directory.login(clients + 1, 0).expect("a login"));
    let order = packet(&bid(1));
    let mut pieces = [&login[..9], &login[9..], &order[..9], &order[9..]].into_iter();
    let best = lockstep_net::probe().chosen().name();
    for (round, driver) in [best, "epoll", "epoll", best].into_iter().enumerate() {
        slow.send(pieces.next().expect("a piece"));
        if round == 1 {
            assert_matches!(slow.next_packet(), Packet::Accepted(_));
        }
        rig.configure(&format!("driver = \"{driver}\""));
        let pid = rig.upgrade();
        let descriptors = fs::read_dir(format!("/proc/{pid}/fd")).expect("descriptors").flatten();
        let mut targets = descriptors.flat_map(|it| fs::read_link(it.path()));
        assert_eq!(targets.any(|it| it.ends_with("anon_inode:[io_uring]")), driver == "io_uring");
        load.await_progress();
    }
    slow.receive_for(b'A', 1);
    let mut clients = load.finish();
    assert_eq!(rig.gateway.counter(CounterId::GatewayResumes), 0, "the links have moved, too");
    signals::terminate(first.id()).expect("SIGTERM");
    clients[0].receive_until_closed();
    assert!(first.finish().expect("an exit").status.success());
    assert!(rig.log().contains("stopped cleanly"));
}

#[test]
fn a_binary_that_cannot_take_over_is_refused_with_the_reason() {
    let rig = Rig::new(2);
    let output = rig.upgrade_command().output_in_time().expect("an exit");
    assert_eq!(output.status.code(), Some(24), "{output:?}");
    let _first = rig.start(Command::new(binary()));
    let load = Load::start(vec![rig.log_in(1), rig.log_in(2)]);
    let check = |arguments: &[&str], expected: &[&str]| {
        let error = rig.failed_upgrade(arguments);
        for part in expected.iter().chain(&["the running gateway continues"]) {
            assert!(error.contains(part), "{part}: {error}");
        }
        load.await_progress();
    };
    let check_script = |body: &str, expected: &[&str]| check(&["--binary", &rig.script("new", body)], expected);
    check(&["--binary", "/missing"], &["cannot start \"/missing\""]);
    check_script("exit 7", &["did not start as a Lockstep gateway", "exit status: 7"]);
    check_script("echo usage: something >&0", &["invalid handover message"]);
    let hangs = rig.script("hangs", "read line");
    check(&["--binary", &hangs, "--timeout", "100ms"], &["no response within 100ms"]);
    check_script(&format!("{:?} \"$@\"; exit", binary()), &["a wrapper must use `exec`"]);
    let hello = Message::Hello { versions: Versions { min: 7, max: 9 }, release: "9.1.0".to_owned(), pid: 0 };
    let file = rig.gateway.path.join("hello");
    fs::write(&file, hello.encode(0).expect("a frame")).expect("write");
    let running = concat!("release \"", env!("CARGO_PKG_VERSION"), "\" has version");
    check_script(&format!("cat {file:?} >&0"), &["release \"9.1.0\" has handover versions 7 to 9", running]);
    let hello = Message::Hello { versions: VERSIONS, release: "0.2.0".to_owned(), pid: 0 };
    fs::write(&file, hello.encode(0).expect("a frame")).expect("write");
    check_script(&format!("cat {file:?} >&0"), &["releases 0.2.0 and", "go through release"]);
    rig.configure("speed = 1");
    check(&[], &["unknown field `speed`"]);
    // Only the state shows that this limit is too low, so the old process has already released its sockets.
    rig.configure("");
    let mut crowd = Vec::from_iter((0..300).map(|_| Raw::connect(rig.gateway.address)));
    wait_until("they are accepted", || rig.gateway.counter(CounterId::GatewayAccepted) == 302);
    rig.configure("connections_max = 2");
    check(&[], &["did not take over", "connections_max"]);
    crowd.clear();
    rig.configure("");
    let text = fs::read_to_string(rig.gateway.config()).expect("read");
    fs::write(rig.gateway.config(), text.replacen("127.", "126.", 1)).expect("write");
    check(&[], &["restart it to change the address"]);
    rig.configure("");
    rig.upgrade();
    load.finish();
}

/// Regression: the watch connection kept the old key, so the node refused every new link.
#[test]
fn an_upgrade_replaces_the_key() {
    let rig = Rig::new(2);
    let _first = rig.start(Command::new(binary()));
    let load = Load::start(vec![rig.log_in(1)]);
    let copy = rig.fixture.directory.path.join("gateway-keys/new.key");
    for file in [copy, rig.gateway.path.join("gateway.key")] {
        let key = std::array::from_fn::<u8, 32, _>(|at| at as u8);
        crate::cluster::write_key(&file, &key).expect("write");
    }
    rig.upgrade();
    load.finish();
    trade(&mut [rig.log_in(2)], 1);
}

/// Regression: an upgrade with a wrong key or address succeeded. With the key, all clients were disconnected after the
/// grace period.
#[test]
fn an_upgrade_is_refused_unless_the_nodes_accept_the_new_settings() {
    let mut rig = Rig::new(1);
    let _first = rig.start(Command::new(binary()));
    let load = Load::start(vec![rig.log_in(1)]);
    let key_file = rig.gateway.path.join("gateway.key");
    let config = rig.gateway.config();
    let key = fs::read(&key_file).expect("read");
    let text = fs::read_to_string(&config).expect("read");
    let node = rig.fixture.directory.plan.listen.clone();
    let wrong_key = Vec::from_iter(key.iter().map(|byte| !byte));
    let wrong_address = text.replace(&format!("\"{node}\""), "\"127.0.0.1:1\"");
    fs::write(&key_file, &wrong_key).expect("write");
    let error = rig.failed_upgrade(&[]);
    assert!(error.contains(&format!("is refused by {node}; copy it")), "{error}");
    fs::write(&key_file, &key).expect("write");
    fs::write(&config, &wrong_address).expect("write");
    let error = rig.failed_upgrade(&[]);
    assert!(error.contains("127.0.0.1:1: Connection refused"), "{error}");
    let _clients = load.finish();

    // During an outage, only the key must stay the same.
    rig.venue = None;
    fs::write(&config, &text).expect("write");
    rig.upgrade();
    fs::write(&config, &wrong_address).expect("write");
    rig.upgrade();
    fs::write(&key_file, &wrong_key).expect("write");
    let error = rig.failed_upgrade(&[]);
    assert!(error.contains("only while a node runs"), "{error}");
}

#[test]
fn another_user_may_not_name_a_binary() {
    if fs::metadata("/proc/self").expect("/proc").uid() != 0 {
        return eprintln!("SKIP: only root can act as another user");
    }
    let rig = Rig::new(1);
    let first = rig.start(Command::new(binary()));
    let mut command = Command::new("setpriv");
    // The capability only lets it read the binary, wherever that is.
    command.args(["--reuid=65534", "--inh-caps=+dac_override", "--ambient-caps=+dac_override"]);
    let output = command.arg(binary()).args(rig.upgrade_command().get_args()).output_in_time();
    let output = output.expect("an exit");
    assert_eq!(output.status.code(), Some(25), "{output:?}");
    assert!(String::from_utf8_lossy(&output.stderr).contains("uid 65534 may not upgrade"));
    assert_eq!(rig.processes(), [first.id()]);
}

#[test]
fn the_service_manager_follows_the_new_process() {
    let rig = Rig::new(1);
    let manager = Manager::new();
    let mut command = Command::new("sh");
    command.envs(manager.command().get_envs().filter_map(|(name, value)| Some((name, value?))));
    command.args(["-c", "WATCHDOG_PID=$$ exec \"$0\" \"$@\""]).arg(binary());
    let _first = rig.start(command);
    manager.expect("READY=1");
    let pid = rig.upgrade();
    manager.expect(&format!("MAINPID={pid}"));
    // The old process has stopped reporting, and cannot have sent so many since.
    (0..20).for_each(|_| drop(manager.expect("WATCHDOG=1")));
}

/// The old process's reset watcher sees it exit, and must not reset what the new one serves.
#[test]
fn bypassed_clients_survive_and_are_bypassed_again() {
    let Some(wire) = wire() else { return };
    let mut rig = Rig::new(1);
    rig.gateway.address.set_ip(VirtualWire::VENUE.parse().expect("an address"));
    rig.configure("bypass = \"required\"");
    // As under the packaged unit, a capability that a thread has dropped does not come back with `exec`.
    let mut command = Command::new("setpriv");
    command.arg("--no-new-privs").arg(binary());
    let _first = rig.start(command);
    let mut clients = [wire.as_client(|| rig.log_in(1)).expect("the client namespace")];
    let mut user_ref = 0;
    let mut trade_until_bypassed = |sessions| {
        wait_until("the number of bypassed sessions", || {
            user_ref += 1;
            trade(&mut clients, user_ref);
            rig.gateway.counter(CounterId::BypassSessions) == sessions
        });
    };
    trade_until_bypassed(1);
    let error = rig.failed_upgrade(&["--binary", &rig.script("new", "exit 1")]);
    assert!(!error.contains("bypass is off"), "{error}");
    // Regression: the bypass was detached before the new process had compared its address and its key.
    let text = fs::read_to_string(rig.gateway.config()).expect("read");
    let moved = text.replace(&rig.gateway.address.to_string(), "127.0.0.1:1");
    fs::write(rig.gateway.config(), moved).expect("write");
    let error = rig.failed_upgrade(&[]);
    assert!(error.contains("network.listen is"), "{error}");
    assert!(!error.contains("bypass is off"), "{error}");
    rig.configure("bypass = \"required\"");
    trade_until_bypassed(1);
    rig.upgrade();
    trade_until_bypassed(1);
    // This fails after the detachment, so the old process continues through the kernel.
    rig.configure("bypass = \"required\"\ninterface = \"lockstep-none\"");
    let error = rig.failed_upgrade(&[]);
    assert!(error.contains("bypass is off"), "{error}");
    trade_until_bypassed(0);
    rig.configure("bypass = \"required\"");
    rig.upgrade();
    trade_until_bypassed(1);
    assert_eq!(rig.log().matches("kernel bypass is on").count(), 3);
}
