//! `lockstep init --tuned` on this host. Other topologies are tested with fixtures in `tools/cli/src/tuning`.

use crate::support::guides::{free_port, run_as_written};
use crate::support::process::binary;
use lockstep_runtime::process::affinity::parse_cores;
use lockstep_venue_runner::child::WithDeadline;
use std::process::Command;

/// The venue spins only for two orders. `command` keeps the harness from treating the second `init` as a new venue.
const SCRIPT: &str = r#"
lockstep init --tuned --interface lo
command lockstep init --tuned | grep 'already has this layout'
lockstep doctor | grep '^pass  *layout'
sed -i '/^cancel_on_disconnect/d' venue.toml
lockstep format
lockstep serve > serve.log 2>&1 &
LOCKSTEP_PASSWORD=PASSWORD_OF_ALFA01 lockstep order --user ALFA01 buy 1 AAPL 1.00
LOCKSTEP_PASSWORD=PASSWORD_OF_BETA01 lockstep order --user BETA01 sell 1 AAPL 1.00
cat /proc/$!/task/*/status | awk '/^Name/ {name = $2} /^Cpus_allowed_list/ {print "thread", name, $2}'
kill %1 && wait %1
"#;

#[test]
fn the_tuned_venue_trades_and_has_its_cores_to_itself() {
    let directory = tempfile::tempdir().expect("temporary directory");
    let mut probe = Command::new(binary());
    probe.args(["init", "--tuned", "--interface", "lo", "--config"]);
    let probe = probe.arg(directory.path().join("probe.toml"));
    let errors = probe.output_in_time().expect("init").stderr;
    if String::from_utf8_lossy(&errors).contains("use more cores") {
        println!("SKIP: a tuned layout needs two physical cores");
        return;
    }
    let printed = run_as_written(&[SCRIPT], directory.path(), &free_port());
    assert!(printed.contains("executed: 1 AAPL at 1.00"), "{printed}");
    let config = lockstep_config::Config::load(&directory.path().join("venue.toml"));
    let pinned = config.expect("configuration").pinned_cores();
    let mut spinning = Vec::new();
    for line in printed.lines().filter_map(|it| it.strip_prefix("thread ")) {
        let (name, cores) = line.split_once(' ').expect("name and cores");
        let cores = parse_cores(cores).expect("cores");
        let number = name.strip_prefix("agents-").and_then(|it| it.parse().ok());
        if let Some(core) = number.and_then(|number: usize| pinned.get(number)) {
            assert_eq!(cores, [*core], "{printed}");
            spinning.push(*core);
        } else if !name.starts_with("iou-") {
            // The kernel chooses the affinity of its io_uring workers.
            assert!(cores.iter().all(|it| !pinned.contains(it)), "{printed}");
        }
    }
    spinning.sort_unstable();
    assert!(!pinned.is_empty() && spinning == pinned, "{printed}");
}
