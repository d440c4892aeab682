//! The preflight checks of kernel bypass at start-up and in `doctor`, and the capabilities that a
//! venue needs and keeps. Needs root, `nft` and `setpriv`.

use crate::support::admin::{bad, good};
use crate::support::bypass::{bypass_plan, trade_until};
use crate::support::capabilities::{FOR_BYPASS, FOR_FALLBACK, LAYOUT, assert_capabilities, capabilities, threads};
use crate::support::fixture::{Fixture, assert_exit, stop_cleanly};
use crate::support::process::{binary, succeed};
use crate::support::restart::{AT_ONCE, Binaries, node_process, restart};
use crate::support::wait::TIMEOUT;
use crate::venue::VenueOptions;
use lockstep_admin_api::client::AdminClient;
use lockstep_admin_api::protocol::{BypassStatus, Command as Admin, SetBypass};
use lockstep_venue_runner::child::WithDeadline;
use lockstep_venue_runner::process::VenueProcess;
use lockstep_xdp::VirtualWire;
use std::fs;
use std::net::{TcpListener, TcpStream};
use std::process::Command;
use std::time::Duration;

/// The capabilities in docs/how-to/bypass.md, for `setpriv`.
const DOCUMENTED: &str = "+bpf,+net_admin,+net_raw";
const UNPRIVILEGED_ID: &str = "65534";
const PORT: u16 = 9001;

/// An ordinary stateful firewall.
const FIREWALL: &str = "table ip firewall { chain input { type filter hook input priority 0; policy drop; \
    iif lo accept; ct state established,related accept; ct state invalid drop; tcp dport 9001 accept; }; }";

fn plan(bypass: &str) -> VenueOptions {
    VenueOptions {
        listen: format!("{}:{PORT}", VirtualWire::VENUE),
        more: format!("{LAYOUT}\n[admin]\noperate_uids = [0]"),
        ..bypass_plan(bypass)
    }
}

/// As [`crate::support::bypass::wire`], if the host also has the tools that these tests run.
fn wire() -> Option<VirtualWire> {
    let wire = crate::support::bypass::wire()?;
    for probe in ["nft list ruleset", "prlimit true", "setpriv true"] {
        let (tool, arguments) = probe.split_once(' ').expect("two words");
        let output = Command::new(tool).args(arguments.split(' ')).output_in_time();
        if !output.is_ok_and(|output| output.status.success()) {
            println!("SKIP: `{probe}` fails on this host");
            return None;
        }
    }
    Some(wire)
}

fn nft(rules: &str) {
    succeed(Command::new("nft").arg(rules));
}

fn ip(arguments: &str) {
    succeed(Command::new("ip").args(arguments.split(' ')));
}

fn as_root() -> Command {
    Command::new(binary())
}

/// Runs the binary as an ordinary user with exactly these capabilities and the documented limit on locked memory.
fn as_user(fixture: &Fixture, capabilities: &str) -> Command {
    let directory = &fixture.directory.path;
    succeed(Command::new("chown").args(["-R", UNPRIVILEGED_ID]).arg(directory));
    let limit = "--memlock=134217728";
    let raised = Command::new("prlimit").args([limit, "true"]).output_in_time();
    // Root in a container may not raise the limit. The documented alternative to it is one more capability.
    let (limit, ipc_lock) =
        if raised.expect("prlimit").status.success() { (Some(limit), "") } else { (None, ",+ipc_lock") };
    let mut command = Command::new("prlimit");
    command.args(limit).args(["setpriv", "--clear-groups"]);
    command.args(["--reuid", UNPRIVILEGED_ID, "--regid", UNPRIVILEGED_ID]);
    for set in ["--inh-caps", "--ambient-caps", "--bounding-set"] {
        command.arg(format!("{set}=-all,{capabilities}{ipc_lock}"));
    }
    command.arg(binary());
    command
}

fn spawn(command: Command, fixture: &Fixture) -> VenueProcess {
    fixture.directory.spawn_command(command, &[]).expect("a process")
}

fn start(command: Command, fixture: &Fixture) -> VenueProcess {
    let mut venue = spawn(command, fixture);
    venue.wait_listening().expect("the venue listens");
    venue
}

/// Checks the status of one of doctor's findings. Returns the finding as text.
#[track_caller]
fn assert_doctor(mut command: Command, fixture: &Fixture, check: &str, status: &str) -> String {
    command.args(["doctor", "--json", "--config"]);
    let output = command.arg(fixture.directory.config()).output_in_time().expect("doctor");
    let report: serde_json::Value = serde_json::from_slice(&output.stdout).expect("JSON");
    let name = format!("bypass on {}: {check}", VirtualWire::NIC);
    let mut findings = report["findings"].as_array().expect("findings").iter();
    let finding = findings.find(|finding| finding["name"] == *name);
    let finding = finding.unwrap_or_else(|| panic!("no finding {name:?} in {report}"));
    assert_eq!(finding["status"], status, "{finding}");
    finding.to_string()
}

/// `required` refuses, `auto` runs without bypass, and `doctor` fails `check`. All three give `reason`.
#[track_caller]
fn assert_refused(command: impl Fn(&Fixture) -> Command, check: &str, reason: &str) {
    let required = Fixture::formatted(plan("required"));
    let ended = spawn(command(&required), &required).ended(TIMEOUT);
    assert_exit(&ended.expect("a refusal"), 21, &[check, reason]);
    let finding = assert_doctor(command(&required), &required, check, "fail");
    assert!(finding.contains(reason), "{finding}");

    let auto = Fixture::formatted(plan("auto"));
    let venue = start(command(&auto), &auto);
    assert_capabilities(&venue, 0);
    assert_exit(&stop_cleanly(venue), 0, &["no kernel bypass", reason]);
}

/// Sessions trade with bypass, fall back, and trade on.
fn trade_and_fall_back(wire: &VirtualWire, fixture: &Fixture, venue: &VenueProcess) {
    let socket = fixture.directory.admin_socket();
    let mut admin = AdminClient::connect_within(&socket, TIMEOUT).expect("the admin socket");
    let trade = || {
        let mut flow = fixture.directory.flow(11).expect("traders");
        flow.connect(venue.address, TIMEOUT).expect("logins");
        trade_until(&mut flow, &mut admin, "bypassed orders", |view| view.bypassed > 0 && view.packets_sent > 20);
        let off = Admin::SetBypass(SetBypass { permitted: false, session: None, all: true });
        let view: BypassStatus = admin.ask(off, None).expect("a response");
        assert_eq!(view.bypassed, 0, "{view:?}");
        let traded = flow.trade(Duration::from_millis(200), 400, &mut |_| true);
        traded.expect("trading continues");
        flow.drain(TIMEOUT).expect("responses");
        flow.check_trades().expect("both sides");
        flow.log_out(TIMEOUT).expect("logout");
    };
    wire.as_client(trade).expect("the client namespace");
}

/// Regression: on Linux 6.1 and 6.12 the verifier rejected the XDP program without `CAP_PERFMON`, while `doctor`
/// passed. And every thread kept all capabilities for the life of the process.
#[test]
fn the_documented_capabilities_suffice_and_are_dropped_after_start_up() {
    let Some(wire) = wire() else { return };
    let fixture = Fixture::formatted(plan("required"));
    let user = || as_user(&fixture, DOCUMENTED);
    let venue = fixture.directory.spawn_command(user(), &["--accept-clock"]);
    let mut venue = venue.expect("a process");
    venue.wait_listening().expect("the venue listens");
    assert_capabilities(&venue, FOR_FALLBACK);
    // Regression: the supervisor dropped this option, so such a node could not start again after a clock step.
    let arguments = format!("/proc/{}/cmdline", node_process(&fixture.directory));
    let arguments = fs::read_to_string(arguments).expect("its arguments");
    assert!(arguments.contains("--accept-clock"), "{arguments}");
    // The self-test shares its port with the running venue.
    for check in ["XDP program", "kernel fallback", "connection tracking"] {
        assert_doctor(user(), &fixture, check, "pass");
    }
    // Regression: `doctor` reported the venue's own XDP program as a conflict and advised detaching
    // it.
    assert_doctor(user(), &fixture, "other XDP program", "unknown");
    trade_and_fall_back(&wire, &fixture, &venue);
    assert_capabilities(&venue, FOR_FALLBACK);
    stop_cleanly(venue);
}

/// The node has dropped what the next binary needs. Root regains it by `execve`, and an ordinary user from its
/// supervisor.
#[test]
fn bypass_locked_memory_and_pinning_survive_a_restart_and_a_rollback() {
    let Some(wire) = wire() else { return };
    let core = lockstep_runtime::process::affinity::cores().expect("cores")[0];
    for is_root in [true, false] {
        let mut plan = plan("required");
        plan.more = plan.more.replacen("[[thread]]", &format!("[[thread]]\ncore = {core}"), 1);
        plan.more += "\n[memory]\nlock = true";
        let fixture = Fixture::formatted(plan);
        let binaries = Binaries::new();
        let directory = &fixture.directory;
        let release = binaries.good_release();
        let venue = if is_root {
            start(as_root(), &fixture)
        } else {
            let venue = start(as_user(&fixture, &format!("{DOCUMENTED},+ipc_lock")), &fixture);
            let own = binaries.release("own", "");
            succeed(Command::new("chown").args([UNPRIVILEGED_ID, &own]));
            bad(directory, &restart(&own, &AT_ONCE), 1, "where only root can write");
            venue
        };
        // The cores of the main thread and of the agents' threads.
        let placement = || {
            let process = format!("/proc/{}", node_process(directory));
            let status = fs::read_to_string(format!("{process}/status")).expect("its status");
            assert!(status.lines().any(|it| it.starts_with("VmLck:") && !it.ends_with(" 0 kB")));
            let tasks = fs::read_dir(format!("{process}/task")).expect("its threads");
            let statuses = tasks.filter_map(|task| fs::read_to_string(task.ok()?.path().join("status")).ok());
            let agent = statuses.into_iter().find(|it| it.starts_with("Name:\tagents-0"));
            let cores = |status: &str| status.lines().find(|it| it.starts_with("Cpus_allowed_list")).map(str::to_owned);
            (cores(&status), cores(&agent.expect("the pinned thread")))
        };
        assert_capabilities(&venue, FOR_FALLBACK);
        let before = placement();
        bad(directory, &restart(&binaries.release("faulty", "exit 3"), &AT_ONCE), 1, "runs again");
        good(directory, &restart(&release, &AT_ONCE));
        assert_capabilities(&venue, FOR_FALLBACK);
        assert_eq!(placement(), before);
        trade_and_fall_back(&wire, &fixture, &venue);
        stop_cleanly(venue);
    }
}

/// Root may need its other capabilities for files of other users, for `thread.nice` and for `memory.lock`.
#[test]
fn root_loses_only_the_capabilities_of_kernel_bypass() {
    let Some(_wire) = wire() else { return };
    let (_fixture, venue) = Fixture::serving(plan("required"));
    assert_capabilities(&venue, FOR_FALLBACK);
    let own = fs::read_to_string("/proc/thread-self/status").expect("status");
    let (_, [own, ..]) = capabilities(&own);
    let threads = threads(venue.id());
    assert!(threads.iter().any(|(name, _)| name == "reset-watcher"));
    for (name, [effective, ..]) in threads {
        let expected = if name == "reset-watcher" { 0 } else { own };
        assert_eq!(effective | FOR_BYPASS, expected | FOR_BYPASS, "{name}");
    }
    stop_cleanly(venue);
}

#[test]
fn a_missing_capability_is_named() {
    let Some(_wire) = wire() else { return };
    let user = |fixture: &Fixture| as_user(fixture, "+bpf,+net_admin");
    assert_refused(user, "XDP program", "lacks CAP_NET_RAW");
}

/// Regression: on Linux 7.3 no connection could fall back. Start-up and `doctor` passed, because they only read
/// settings.
#[test]
fn a_host_on_which_the_fallback_fails_gets_no_bypass() {
    let Some(_wire) = wire() else { return };
    // The restored socket is bound to the NIC while it connects.
    ip("link set venue0 down");
    assert_refused(|_| as_root(), "kernel fallback", "connect in repair mode");
    ip("link set venue0 up");
    // All system calls succeed, but the segment that caused the fallback does not arrive.
    nft("table ip lossy { chain input { type filter hook input priority 0; iif lo tcp flags fin drop; }; }");
    assert_refused(|_| as_root(), "kernel fallback", "pass a segment");
}

/// Regression: behind an ordinary stateful firewall, a session hung for 15 s after its first fallback and then ended.
/// The preflight check rated this as "slow", so `required` started.
#[test]
fn a_stateful_firewall_prevents_bypass_until_conntrack_is_liberal() {
    let Some(wire) = wire() else { return };
    nft(FIREWALL);
    let remedy = "nf_conntrack_tcp_be_liberal=1";
    assert_refused(|_| as_root(), "connection tracking", remedy);
    fs::write("/proc/sys/net/netfilter/nf_conntrack_tcp_be_liberal", "1").expect("the sysctl");
    let (fixture, venue) = Fixture::serving(plan("required"));
    trade_and_fall_back(&wire, &fixture, &venue);
    stop_cleanly(venue);
}

/// Makes conntrack create an entry, as an SSH session to the host would.
fn tracked_connection(wire: &VirtualWire) -> impl Sized + use<> {
    nft("add rule ip firewall input tcp dport 22 accept");
    let address = (VirtualWire::VENUE, 22);
    let listener = TcpListener::bind(address).expect("a listener");
    let client = wire.as_client(|| TcpStream::connect(address).expect("a connection"));
    (listener, client.expect("the client namespace"))
}

#[test]
fn the_documented_notrack_rules_allow_bypass_behind_a_stateful_firewall() {
    let Some(wire) = wire() else { return };
    let manual = include_str!("../../../../../docs/how-to/bypass.md");
    let (_, rules) = manual.split_once("```nft\n").expect("the rules");
    nft(FIREWALL);
    nft(rules.split_once("```").expect("their end").0);
    let _ssh = tracked_connection(&wire);
    let (fixture, venue) = Fixture::serving(plan("required"));
    trade_and_fall_back(&wire, &fixture, &venue);
    stop_cleanly(venue);
}

/// The test connection is not tracked there, but those of clients are.
#[test]
fn loopback_only_notrack_is_not_mistaken_for_no_conntrack() {
    let Some(wire) = wire() else { return };
    nft(FIREWALL);
    nft("table ip quick { chain output { type filter hook output priority raw; oif lo notrack; }; \
         chain prerouting { type filter hook prerouting priority raw; iif lo notrack; }; }");
    let _ssh = tracked_connection(&wire);
    assert_refused(|_| as_root(), "connection tracking", "ignores the test connection");
}
