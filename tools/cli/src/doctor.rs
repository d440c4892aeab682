//! `lockstep doctor`: checks a host's tuning for a low-latency venue, and prints a fix for each
//! problem. For a cluster it also checks tolerance of a node or site failure.
//!
//! It changes no setting, and reports *unknown* for anything that it cannot read. Only the kernel
//! bypass self-test needs capabilities: the same as the venue.

mod api_keys;
mod api_limits;
mod backup;
mod bypass;
mod cluster;
mod corrections;
mod cpu;
mod disk;
mod distance;
mod finding;
mod kernel;
mod markets;
mod memory;
mod network;
mod pauses;
mod placement;
mod start;

use crate::config_file::{ConfigFile, load_node};
use crate::output::print;
use crate::tuning::{host, nic};
use bypass::BypassPlan;
use clap::Args;
use cluster::ClusterPlan;
use finding::{Finding, Status};
use host::Host;
use lockstep_config::{AgentName, BypassChoice, Config, DiskConfig, Idle, JournalConfig};
use lockstep_control::disk_space::Levels;
use lockstep_node::descriptors::Requirement;
use lockstep_node::feed::{Ports, check_addresses};
use lockstep_runtime::counters::CountersView;
use lockstep_runtime::fatal::{ExitCode, Fatal};
use placement::PlacementPlan;
use std::path::{Path, PathBuf};

/// The directory of the log buffer, unless `data.log_buffer` is set.
const SHARED_MEMORY: &str = "/dev/shm";

#[derive(Args)]
pub struct DoctorArguments {
    #[command(flatten)]
    config: ConfigFile,
    /// Client-facing network interface; can be repeated [default: every physical interface that is up]
    #[arg(long, value_name = "NAME")]
    interface: Vec<String>,
    /// Run the kernel bypass checks even if the configuration does not enable bypass
    #[arg(long)]
    bypass: bool,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
}

/// The venue's settings that the checks depend on.
struct Plan {
    /// Cores to which agents are pinned.
    cores: Vec<u32>,
    /// True if any agent spins.
    spins: bool,
    /// `network.busy_poll`. `None` if it is set, but has no effect with this idle strategy and data path.
    busy_poll_us: Option<u32>,
    /// Data directory. It may not exist yet.
    data: PathBuf,
    /// Free-space thresholds for the warning and for cancel-only mode.
    levels: Levels,
    log_buffer_bytes: u64,
    /// The directory in which the next start creates the log buffer, and the smallest buffer that it accepts. `None`
    /// while the node runs, because its buffer has the space already.
    next_log_buffer: Option<(PathBuf, u64)>,
    connections_max: u64,
    open_files: Requirement,
    interfaces: Vec<String>,
    bypass: Vec<BypassPlan>,
    /// `None` for a single node, or without a configuration.
    cluster: Option<ClusterPlan>,
    /// Whether the addresses of `[feed]` are usable. `None` without that section.
    feed: Option<Result<(), String>>,
}

impl Plan {
    fn new(arguments: &DoctorArguments, config: Option<&Config>, host: &Host) -> Self {
        let mut interfaces = arguments.interface.clone();
        if interfaces.is_empty() {
            interfaces = nic::interfaces_up(host);
        }
        let Some(config) = config else {
            return Self {
                cores: Vec::new(),
                spins: true,
                busy_poll_us: Some(0),
                data: PathBuf::from("."),
                levels: Levels::new(&DiskConfig::default(), JournalConfig::default().segment_bytes),
                log_buffer_bytes: 64 << 20,
                next_log_buffer: Some((SHARED_MEMORY.into(), JournalConfig::default().log_buffer_bytes_min())),
                connections_max: 1024,
                open_files: Requirement::new(1024, 0),
                bypass: Vec::from_iter(arguments.bypass.then(|| BypassPlan::of_interfaces(&interfaces))),
                interfaces,
                cluster: None,
                feed: None,
            };
        };
        let wants_bypass = arguments.bypass || config.network.bypass != BypassChoice::Off;
        let can_poll = if config.parks(AgentName::OrderEntry) {
            config.network.bypass == BypassChoice::Off
        } else {
            config.wants_bypass()
        };
        let shared_memory = config.data.log_buffer.as_deref().and_then(Path::parent).unwrap_or(SHARED_MEMORY.as_ref());
        let pinned = || config.threads.iter().filter(|t| t.core.is_some());
        Self {
            cluster: ClusterPlan::of_venue(config),
            feed: config.feed.as_ref().map(|_| check_addresses(config, Ports::MayBeInUse).map_err(|why| why.message)),
            cores: config.pinned_cores(),
            spins: pinned().any(|t| t.idle == Idle::Spin),
            busy_poll_us: Some(config.network.busy_poll_us).filter(|&us| us == 0 || can_poll),
            data: config.data.directory.clone(),
            levels: Levels::new(&config.disk, config.journal.segment_bytes),
            log_buffer_bytes: config.journal.log_buffer_bytes,
            next_log_buffer: (!is_running(config))
                .then(|| (shared_memory.into(), config.journal.log_buffer_bytes_min())),
            connections_max: u64::from(config.network.connections_max),
            open_files: Requirement::of(config),
            interfaces,
            bypass: wants_bypass
                .then(|| BypassPlan::of_clients(config))
                .into_iter()
                .chain(BypassPlan::of_peers(config))
                .collect(),
        }
    }
}

pub fn run(arguments: &DoctorArguments) -> Result<(), Fatal> {
    let host = Host::new("/");
    // Without a configuration, only the host is checked.
    let file = arguments.config.find();
    let config = file.as_deref().map(load_node).transpose()?;
    let plan = Plan::new(arguments, config.as_ref(), &host);
    let placement = config.as_ref().map(PlacementPlan::of_venue);
    let mut findings = check(&host, &plan, placement.as_ref());
    findings.push(pauses::check(&plan.data, config.as_ref().is_some_and(is_running)));
    if let Some(config) = &config {
        findings.extend(start::check(config, is_running(config)));
        findings.push(backup::check(config));
        findings.push(corrections::check(config));
        findings.extend(corrections::check_funds(config));
        findings.extend(markets::check(config));
    }
    findings.extend(api_keys::check(config.as_ref()));
    findings.extend(config.as_ref().and_then(check_startup));
    if arguments.json {
        print(&format!("{}\n", finding::json(&findings)))?;
    } else {
        print(&finding::text(&findings))?;
    }
    let failures = findings.iter().filter(|f| f.status == Status::Fail).count();
    if failures > 0 {
        let message = format!("doctor: {failures} checks failed; see the `fix:` line of each");
        return Err(Fatal::new(ExitCode::CheckFailed, message));
    }
    Ok(())
}

fn is_running(config: &Config) -> bool {
    CountersView::open(&lockstep_config::counters_file(config)).is_ok_and(|view| view.health().state().is_some())
}

/// `None` unless the node runs, and has not completed its start.
fn check_startup(config: &Config) -> Option<Finding> {
    let startup = crate::admin::connection::startup::Startup::read(&lockstep_config::counters_file(config))?;
    let finding = if startup.is_waiting { Finding::fail } else { Finding::warn };
    Some(finding("node", startup.reason, startup.remedy))
}

fn check(host: &Host, plan: &Plan, placement: Option<&PlacementPlan>) -> Vec<Finding> {
    let mut findings = Vec::new();
    kernel::check(host, &mut findings);
    placement::check(host, placement, &mut findings);
    cpu::check(host, plan, &mut findings);
    memory::check(host, plan, &mut findings);
    network::check(host, plan, &mut findings);
    bypass::check_all(host, &plan.bypass, &mut findings);
    findings.extend(plan.feed.as_ref().map(|checked| match checked {
        Ok(()) => Finding::pass("feed", "this host has the addresses of [feed]"),
        Err(why) => Finding::fail("feed", why, "correct that key, or bring the NIC up"),
    }));
    disk::check(host, plan, &mut findings);
    cluster::check(host, plan.cluster.as_ref(), &mut findings);
    findings
}

#[cfg(test)]
mod tests {
    use super::*;

    /// On any host, each check yields one finding, and each warning or failure has a remedy.
    #[test]
    fn each_check_reports_once() {
        let arguments =
            DoctorArguments { config: ConfigFile::default(), interface: Vec::new(), bypass: false, json: false };
        let host = Host::new("/");
        let plan = Plan::new(&arguments, None, &host);
        let findings = check(&host, &plan, None);
        assert!(findings.len() >= 20, "only {} checks", findings.len());
        let mut names: Vec<_> = findings.iter().map(|f| f.name.clone()).collect();
        names.sort();
        names.dedup();
        assert_eq!(names.len(), findings.len(), "duplicate check name");
        for finding in &findings {
            let bad = matches!(finding.status, Status::Fail | Status::Warn);
            assert!(!bad || finding.remedy.is_some(), "{finding:?}");
        }
    }

    /// If nothing can be read, checks report "unknown" instead of passing or panicking.
    #[test]
    fn unreadable_host_is_unknown() {
        let empty = tempfile::tempdir().unwrap();
        let host = Host::new(empty.path());
        let plan = Plan {
            cores: vec![1],
            spins: true,
            busy_poll_us: Some(0),
            data: PathBuf::from("."),
            levels: Levels::new(&Default::default(), 64 << 20),
            log_buffer_bytes: 1,
            next_log_buffer: Some((empty.path().join("none"), 1)),
            connections_max: 1,
            open_files: Requirement::new(1, 0),
            interfaces: vec!["lockstep-none".into()],
            bypass: Vec::new(),
            cluster: None,
            feed: None,
        };
        for finding in check(&host, &plan, None) {
            let uses_syscall = ["io_uring", "storage", "disk space"].contains(&finding.name.as_str());
            assert!(uses_syscall || finding.status != Status::Pass, "{finding:?}");
        }
    }
}
