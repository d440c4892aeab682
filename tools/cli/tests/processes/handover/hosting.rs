//! Upgrades in a container, and through symbolic links that a deployment changes.

use crate::support::handover::{Rig, trade};
use crate::support::process::{binary, succeed};
use crate::support::wait::wait_until;
use lockstep_runtime::signals;
use lockstep_testkit::child::{Running, WithDeadline, children_of};
use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::Command;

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

/// A process of release 0.1.0 exits after its handover, and so does not set this variable.
#[test]
fn a_successor_refuses_if_the_container_would_end_with_the_old_process() {
    let rig = Rig::new(1);
    let Some(_container) = start_container(&rig, INIT) else { return };
    let mut clients = [rig.log_in(1)];
    let script = rig.script("new", &format!("unset LOCKSTEP_GATEWAY_PARENT; exec {:?} \"$@\"", binary()));
    let error = rig.failed_upgrade(&["--binary", &script]);
    assert!(error.contains("container would end"), "{error}");
    trade(&mut clients, 1);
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
    // The commands of release 0.1.0 know only the target's names.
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
