//! `bench wire`: how long a tuned node or gateway holds one order, from wire to wire (decision 0165).
//!
//! ```text
//! site     a cluster of the preset, with one process alone on a core and behind a virtual NIC
//! client   one request at a time
//! tap      the packets on the other end of that NIC, with the kernel's timestamps
//! legs     the time between a packet that the process receives and the one that it causes
//! report   percentiles, and the ratio of two binaries
//! ```
//! There are four sites: two binaries, each with the kernel and with bypass. They take turns in short rounds, because a
//! shared host drifts. The other three are frozen meanwhile, because each needs the same core.

mod client;
mod legs;
mod report;
mod site;
mod tap;

use crate::binary::BinaryArgs;
use anyhow::{Result, ensure};
use clap::Args;
use legs::Role;
use lockstep_bench::measure::setting::Setting;
use lockstep_bench::measure::thread::{in_own_thread, pin};
use lockstep_bench::preset;
use lockstep_bench::runner::options::{DirArgs, duration_in};
use lockstep_bench::runner::progress;
use lockstep_runtime::process::signals;
use report::{Row, WireReport};
use site::{DataPath, SHARED_CORE, Site};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

#[derive(Debug, Args)]
pub struct WireArgs {
    #[command(flatten)]
    binary: BinaryArgs,
    /// The binary to compare with, which may be of the previous release [default: the same binary, which shows the
    /// noise]
    #[arg(long, value_name = "BINARY")]
    previous: Option<PathBuf>,
    /// The roles to measure, separated by commas
    #[arg(long, value_enum, value_delimiter = ',', default_value = "leader,follower,publisher,gateway")]
    role: Vec<Role>,
    /// Number of rounds for each role, binary and data path
    #[arg(long, value_name = "N", default_value_t = 40, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    rounds: u32,
    /// Length of a round. Longer ones would freeze the other clusters until they notice
    #[arg(long, default_value = "150ms", value_parser = duration_in(Duration::from_millis(10)..=Duration::from_millis(250)))]
    duration: Duration,
    /// The core of the measured process. Everything else runs on core 0
    #[arg(long, value_name = "CORE", default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..1_024))]
    core: u16,
    #[command(flatten)]
    dir: DirArgs,
}

pub fn run(args: &WireArgs) -> Result<WireReport> {
    let binary = args.binary.path()?;
    let previous = args.previous.as_ref().map_or(Ok(binary.clone()), std::path::absolute)?;
    // Ctrl-C now thaws and stops the nodes, and removes their files.
    signals::install()?;
    signals::stop_on_hangup()?;
    // The thread leaves the host's network namespace.
    args.dir.with(|dir| in_own_thread(|| measure(args, [&binary, &previous], dir)))
}

fn measure(args: &WireArgs, binaries: [&Path; 2], dir: &Path) -> Result<WireReport> {
    pin(SHARED_CORE)?;
    let mut sites = Vec::new();
    for data_path in DataPath::ALL {
        for binary in binaries {
            progress::status(format!("starting cluster {} of 4", sites.len() + 1));
            let dir = dir.join(format!("site-{}", sites.len() + 1));
            sites.push(Site::start(binary, binaries[0], &dir, data_path, args.core.into())?);
        }
    }
    let mut rows = Vec::new();
    for &role in &args.role {
        progress::status(format!("{role:?}: starting"));
        sites.iter_mut().try_for_each(|site| site.begin(role))?;
        let rounds = interleave(args, role, &mut sites)?;
        sites.iter_mut().try_for_each(Site::end)?;
        for (index, leg) in role.legs().iter().enumerate() {
            for (data_path, pair) in DataPath::ALL.into_iter().zip(rounds.chunks(2)) {
                rows.push(Row::new(role, leg, index, data_path, [&pair[0], &pair[1]]));
            }
        }
    }
    let [version, previous_version] = binaries.map(|binary| preset::run(Command::new(binary).arg("--version")));
    let layout = format!("the measured process spins on core {}; all else is parked on core {SHARED_CORE}", args.core);
    let changes = sites.iter().flat_map(|site| site.preset.changes());
    Ok(WireReport {
        setting: Setting::new(&sites[0].driver(), "replicated", &layout).with_changes(changes),
        version: version?,
        previous_version: args.previous.is_some().then_some(previous_version?),
        rounds: args.rounds,
        rows,
    })
}

/// Returns the rounds of each site.
fn interleave(args: &WireArgs, role: Role, sites: &mut [Site]) -> Result<Vec<Vec<site::Round>>> {
    let mut clients = sites.iter().map(|site| site.log_in(role)).collect::<Result<Vec<_>>>()?;
    let mut rounds = vec![Vec::new(); sites.len()];
    sites.iter().try_for_each(Site::freeze)?;
    for number in 0..args.rounds {
        ensure!(!signals::stop_requested(), "interrupted");
        progress::status(format!("{role:?}: round {} of {}", number + 1, args.rounds));
        // The two binaries go first in turn.
        for index in (0..sites.len()).map(|index| index ^ (number as usize % 2)) {
            sites[index].thaw()?;
            rounds[index].push(sites[index].measure(role, &mut clients[index], args.duration)?);
            sites[index].freeze()?;
        }
    }
    sites.iter().try_for_each(Site::thaw)?;
    clients.into_iter().try_for_each(client::LoneClient::leave)?;
    Ok(rounds)
}
