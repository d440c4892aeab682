//! Either process is killed, or hangs, at every step of a handover.

use crate::support::handover::{Load, Rig};
use crate::support::process::binary;
use crate::support::raw::Raw;
use crate::support::wait::wait_until;
use lockstep_runtime::process::signals;
use lockstep_venue_runner::child::{Running, WithDeadline};
use std::fs;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixListener, UnixStream};
use std::process::Command;

#[derive(Copy, Clone, PartialEq, Debug)]
enum Side {
    Old,
    New,
}
use Side::{New, Old};

/// An upgrade of a gateway with trading clients, stopped at one step.
struct Stopped {
    old: Running,
    new: u32,
    command: Running,
    load: Option<Load>,
    clients: Vec<Raw>,
}

fn is_stopped(pid: u32) -> bool {
    fs::read_to_string(format!("/proc/{pid}/status")).is_ok_and(|it| it.contains("State:\tT"))
}

/// `sessions` must be new. Without `has_load`, their clients are idle.
fn stop_at(rig: &Rig, side: Side, step: &str, sessions: [u32; 2], has_load: bool) -> Stopped {
    println!("the {side:?} process stops at {step}");
    let mut command = Command::new(binary());
    command.env("LOCKSTEP_HANDOVER_STOP_AT", step);
    let old = rig.start(command);
    let mut clients = Vec::from(sessions.map(|session| rig.log_in(session)));
    let load = has_load.then(|| Load::start(std::mem::take(&mut clients)));
    let command = rig.upgrade_command().start().expect("a process");
    let mut new = None;
    wait_until("the step is reached", || {
        new = rig.processes().into_iter().find(|&pid| pid != old.id());
        new.is_some_and(|new| is_stopped(if side == Old { old.id() } else { new }))
    });
    Stopped { old, new: new.expect("it was found"), command, load, clients }
}

/// Kills `victim` at each step. With `survives`, the other process serves all clients. Otherwise it exits, and they are
/// disconnected.
fn check_kills(victim: Side, steps: &[(Side, &str)], survives: bool) {
    let rig = Rig::new(2 * steps.len() as u32);
    for (round, &(side, step)) in (0..).zip(steps) {
        let mut stopped = stop_at(&rig, side, step, [2 * round + 1, 2 * round + 2], survives);
        let old = stopped.old.id();
        let new = stopped.new;
        let (dead, other) = if victim == Old { (old, new) } else { (new, old) };
        signals::kill(dead).expect("SIGKILL");
        let _ = signals::thaw(other);
        let output = stopped.command.finish().expect("an exit");
        let code = if victim == Old { 26 } else { 1 };
        assert_eq!(output.status.code(), Some(code), "{output:?}");
        if let Some(load) = stopped.load {
            load.finish();
            assert_eq!(rig.await_one_process(), other);
        } else {
            wait_until("both have ended", || rig.processes().is_empty());
            stopped.clients.iter_mut().for_each(|it| drop(it.receive_until_closed()));
            let status = stopped.old.finish().expect("an exit").status;
            assert!(!status.success(), "a service manager must restart it");
        }
        rig.kill_all();
    }
}

const BEFORE_THE_STATE: [(Side, &str); 5] =
    [(Old, "spawned"), (New, "started"), (New, "prepared"), (Old, "released"), (Old, "sent-connections")];
const BEFORE_THE_COMMIT: [(Side, &str); 2] = [(New, "received"), (New, "adopted")];

#[test]
fn the_old_process_continues_if_the_new_one_dies_before_its_commit() {
    check_kills(New, &[&BEFORE_THE_STATE[..], &BEFORE_THE_COMMIT].concat(), true);
}

#[test]
fn the_new_process_takes_over_if_the_old_one_dies_after_it_has_sent_the_state() {
    let later = [(Old, "sent-state"), (New, "committed"), (Old, "relieved")];
    check_kills(Old, &[&BEFORE_THE_COMMIT[..], &later].concat(), true);
}

/// These two cases are like any other crash of a gateway.
#[test]
fn nothing_is_left_if_the_only_process_with_the_state_dies() {
    check_kills(Old, &BEFORE_THE_STATE, false);
    check_kills(New, &[(New, "committed")], false);
}

#[test]
fn a_new_process_that_hangs_during_the_pause_is_killed() {
    let rig = Rig::new(2);
    let mut stopped = stop_at(&rig, New, "adopted", [1, 2], true);
    let output = stopped.command.finish().expect("an exit");
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(error.contains("did not take over: no response within"), "{error}");
    assert_eq!(rig.processes(), [stopped.old.id()]);
    stopped.load.expect("a load").finish();
}

#[test]
fn an_old_process_that_hangs_after_it_has_sent_the_state_delays_no_client() {
    let rig = Rig::new(2);
    let mut stopped = stop_at(&rig, Old, "sent-state", [1, 2], true);
    let load = stopped.load.expect("a load");
    load.await_progress();
    signals::thaw(stopped.old.id()).expect("SIGCONT");
    assert!(stopped.command.finish().expect("an exit").status.success());
    assert_eq!(rig.await_one_process(), stopped.new);
    load.finish();
}

/// Regression: the control socket had a predictable abstract name. Any user who bound it first prevented all upgrades.
#[test]
fn the_control_socket_cannot_be_squatted_and_survives_a_crash() {
    let rig = Rig::new(1);
    let metrics = rig.gateway.counters();
    let name = metrics.file_stem().expect("a name").as_encoded_bytes();
    let address = SocketAddr::from_abstract_name(name).expect("an address");
    let _squatter = UnixListener::bind_addr(&address).expect("a free name");
    let socket = rig.gateway.path.join("gateway.toml.sock");
    let _first = rig.start(Command::new(binary()));
    assert!(!rig.log().contains("control socket"), "{}", rig.log());
    rig.upgrade();

    rig.kill_all();
    // A killed process loses its command line before its descriptors.
    wait_until("the socket is closed", || UnixStream::connect(&socket).is_err());
    assert!(socket.exists());
    let output = rig.upgrade_command().output_in_time().expect("an exit");
    assert_eq!(output.status.code(), Some(24), "{output:?}");
    let _second = rig.start(Command::new(binary()));
    signals::terminate(rig.upgrade()).expect("SIGTERM");
    wait_until("a clean stop", || rig.log().contains("stopped cleanly"));
    assert!(!socket.exists());
}
