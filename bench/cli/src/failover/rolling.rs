//! `--event upgrade-node`: `lockstep upgrade` with its default probation, under load through a gateway.
//!
//! Only the upgraded node stores its data in `--dir`. The others use memory, as if each had a disk of its own. They
//! keep their binary, so every round is the first step of a rolling upgrade, which has the change of leader.

use super::{FailoverArgs, LOGIN_TIME_MAX, NODES, TIMEOUT};
use anyhow::{Context, Result, ensure};
use lockstep_admin_api::protocol::{Command as Admin, TransferLeadership};
use lockstep_bench::measure::latency::Latency;
use lockstep_bench::preset::Preset;
use lockstep_bench::runner::progress;
use lockstep_runtime::counters::CounterId;
use lockstep_runtime::process::signals;
use lockstep_venue_runner::child::WithDeadline;
use std::collections::BTreeSet;
use std::fs::{self, File, Permissions};
use std::io::Write;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

const RATE_PER_SESSION: u64 = 100;
const POLL: Duration = Duration::from_millis(50);
/// The trading time before an upgrade, which is not measured.
const CALM: Duration = Duration::from_secs(1);

pub(super) struct Measured {
    /// The slowest response of each upgrade.
    pub slowest: Latency,
    pub disconnects: u64,
    pub changes: BTreeSet<String>,
}

/// Fails if an upgrade is refused or rolled back.
pub(super) fn measure(binary: &Path, disk: &Path, arguments: &FailoverArgs) -> Result<Measured> {
    let mut private = tempfile::Builder::new();
    private.permissions(Permissions::from_mode(0o700));
    let memory = private.tempdir_in("/dev/shm")?;
    let binaries = private.tempdir()?;
    // Rounds alternate between two binaries that differ in an appended digit. Both are written now, because writing
    // one later would delay the journal.
    let releases = Vec::from_iter((0..2).map(|number| binaries.path().join(format!("lockstep-{number}"))));
    for (number, release) in releases.iter().enumerate() {
        fs::copy(binary, release)?;
        let mut file = File::options().append(true).open(release)?;
        write!(file, "{number}")?;
        file.set_permissions(Permissions::from_mode(0o700))?;
        file.sync_all()?;
    }
    let mut venue = Preset::cluster(binary, memory.path(), NODES)?;
    venue.nodes[0].move_data(disk)?;
    let load = super::start(&mut venue, arguments, binary)?;
    venue.start_gateway()?;

    let node = &venue.nodes[0];
    let mut flow = load.flow(1)?;
    flow.stop_when(signals::stop_requested);
    let rate = RATE_PER_SESSION * u64::from(arguments.sessions);
    flow.find_leader(&[venue.gateway.address], TIMEOUT + LOGIN_TIME_MAX * arguments.sessions)?;
    let mut slowest = Latency::new();
    let disconnects = flow.totals().disconnects;
    for round in progress::track("rounds", 0..arguments.rounds) {
        ensure!(!signals::stop_requested(), "interrupted");
        let until = Instant::now() + TIMEOUT;
        while venue.gateway.counter(CounterId::GatewayLeaderId) < 2 {
            ensure!(Instant::now() < until, "node 1 did not transfer the leadership within {TIMEOUT:?}");
            let transfer = Admin::TransferLeadership(TransferLeadership { to: Some(2), force: false });
            // A refusal leads to another attempt.
            let _ = node.admin()?.execute(transfer, None);
            flow.trade(POLL, rate, &mut |_| true)?;
        }
        flow.trade(CALM, rate, &mut |_| true)?;
        flow.take_responses();
        let mut command = Command::new(&releases[round as usize % releases.len()]);
        let mut command = command.args(["upgrade", "--duration", "1s", "--config"]).arg(&node.config).start()?;
        while !command.has_ended()? {
            flow.trade(POLL, rate, &mut |_| true)?;
        }
        let output = command.finish()?;
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        ensure!(output.status.success() && text.contains("passed its probation"), "upgrade {}: {text}", round + 1);
        // The slowest order may still wait for its response.
        flow.drain(TIMEOUT)?;
        let took = flow.take_responses().iter().map(|response| response.took).max();
        let took = took.with_context(|| format!("upgrade {}: no order got a response", round + 1))?;
        slowest.record(took.as_nanos() as u64);
    }
    flow.drain(TIMEOUT)?;
    let disconnects = flow.totals().disconnects - disconnects;
    Ok(Measured { slowest, disconnects, changes: venue.changes() })
}
