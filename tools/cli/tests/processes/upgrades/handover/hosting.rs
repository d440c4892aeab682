//! Upgrades in a container, and through symbolic links that a deployment changes.

use crate::support::handover::{Rig, trade};
use crate::support::process::{binary, succeed};
use crate::support::wait::wait_until;
use lockstep_gateway::handover::{Message, VERSIONS};
use lockstep_runtime::process::signals;
use lockstep_venue_runner::child::{Running, WithDeadline, children_of};
use std::fs;
use std::io::{Read, Write};
use std::os::fd::OwnedFd;
use std::os::unix::fs::symlink;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::{Command, Stdio};

/// Starts the gateway in a PID namespace, which ends with `script`. Returns `None` if this host does not allow that.
fn start_container(rig: &Rig, script: &str) -> Option<Running> {
    let contained = |script| {
        let mut command = Command::new("unshare");
        command.args(["--user", "--map-root-user", "--pid", "--fork", "--kill-child", "sh", "-c", script]);
        command.arg(binary());
        command
    };
    let probe = contained("true").output_in_time();
    if !probe.as_ref().is_ok_and(|output| output.status.success()) {
        eprintln!("SKIP: no user and PID namespaces here: {probe:?}");
        return None;
    }
    Some(rig.start(contained(script)))
}

/// Waits for its one child, as `docker run --init` does.
const INIT: &str = r#""$0" "$@"; exit"#;

/// Regression: the old process exited after the handover. The container ended with it, with exit code 0, and all
/// clients were disconnected although the command had reported success.
#[test]
fn a_container_survives_upgrades_and_ends_as_its_last_gateway_does() {
    let rig = Rig::new(2);
    for (session, script) in [(1, INIT), (2, r#"exec "$0" "$@""#)] {
        let Some(mut container) = start_container(&rig, script) else { return };
        let first = rig.await_one_process();
        let mut clients = [rig.log_in(session)];
        for user_ref in 1..=3 {
            succeed(&mut rig.upgrade_command());
            let current = rig.await_one_process();
            // An exiting process loses its command line before its children get their new parent.
            wait_until("no parents pile up", || children_of(first).eq([current]));
            trade(&mut clients, user_ref);
        }
        signals::kill(rig.await_one_process()).expect("SIGKILL");
        assert_eq!(container.finish().expect("an exit").status.code(), Some(128 + 9));
    }
}

/// A process of release 0.1.0 exits after its handover, and its container would end with it.
#[test]
fn a_successor_refuses_an_old_process_before_the_previous_minor_release() {
    let rig = Rig::new(1);
    let prepare = Message::Prepare {
        version: VERSIONS.min,
        release: "0.1.0".to_owned(),
        listen: rig.gateway.address,
        key_fingerprint: 0,
        nodes: Vec::new(),
    };
    let (mut ours, theirs) = UnixStream::pair().expect("a channel");
    ours.write_all(&prepare.encode(0).expect("a frame")).expect("write");
    let mut command = Command::new(binary());
    command.args(["gateway", "--successor", "--config"]).arg(rig.gateway.config()).stdin(OwnedFd::from(theirs));
    let successor = Running::spawn(command.stdout(Stdio::piped()).stderr(Stdio::piped()));
    // It holds the successor's end of the channel.
    drop(command);
    assert!(!successor.expect("a process").finish().expect("an exit").status.success());
    let mut sent = Vec::new();
    ours.read_to_end(&mut sent).expect("read");
    let sent = String::from_utf8_lossy(&sent);
    assert!(sent.contains("releases 0.1.0 and") && sent.contains("go through release"), "{sent}");
}

/// Regression: after a link got a new target, `gateway upgrade` said that no gateway runs, and `counters` found no
/// file.
#[test]
fn commands_find_the_gateway_after_a_link_has_changed() {
    let rig = Rig::new(1);
    let home = &rig.gateway.path;
    let config = rig.gateway.config();
    let text = fs::read_to_string(&config).expect("read");
    let deploy = |release: &str, link: &str, target: &str| {
        fs::create_dir(home.join(release)).expect("mkdir");
        fs::write(home.join(release).join("gateway.toml"), &text).expect("write");
        fs::copy(home.join("gateway.key"), home.join(release).join("gateway.key")).expect("copy");
        let _ = fs::remove_file(home.join(link));
        symlink(target, home.join(link)).expect("a link");
    };
    let run =
        |command: &[&str], config: &Path| succeed(Command::new(binary()).args(command).arg("--config").arg(config));
    let check = |config: &Path| {
        assert!(run(&["counters", "--json"], config).contains("gateway_has_leader"));
        run(&["gateway", "upgrade"], config);
    };

    deploy("1", "gateway.toml", "1/gateway.toml");
    let _first = rig.start(Command::new(binary()));
    let mut clients = [rig.log_in(1)];
    deploy("2", "gateway.toml", "2/gateway.toml");
    fs::remove_dir_all(home.join("1")).expect("remove");
    check(&config);
    // The link's target names the same gateway.
    check(&home.join("2/gateway.toml"));
    trade(&mut clients, 1);
    rig.kill_all();

    deploy("3", "current", "3");
    let config = home.join("current/gateway.toml");
    let mut second = rig.spawn(Command::new(binary()), &config);
    deploy("4", "current", "4");
    check(&config);
    signals::terminate(second.id()).expect("SIGTERM");
    assert!(second.finish().expect("an exit").status.success());
}
