//! The metrics file of a gateway.
//!
//! Each process writes a file of its own, because releases differ in their layouts. It gets the common name only when
//! the process begins to serve, so readers see a locked file at every moment of a handover, and never that of a failed
//! successor.

use lockstep_config::{GatewayConfig, GatewayName};
use lockstep_gateway::{Gauges, Relay, Stats};
use lockstep_node::setup_fatal;
use lockstep_runtime::counters::{Counter, CounterId as Id, Counters, StagedFile, is_in_use, remove_orphans};
use lockstep_runtime::event_log;
use lockstep_runtime::fatal::{ExitCode, Fatal};
use std::path::{Path, PathBuf};
use std::{fs, io};

/// A metric, the value of its label, and its source.
type Row = (Id, &'static str, fn(&Stats, &Gauges) -> u64);

#[rustfmt::skip]
const ROWS: [Row; 26] = [
    (Id::GatewayLeaderChanges, "", |stats, _| stats.leader_changes),
    (Id::GatewayNodes, "", |_, gauges| gauges.nodes),
    (Id::GatewayNodesConnected, "", |_, gauges| gauges.nodes_connected),
    (Id::GatewayNodeErrors, "", |stats, _| stats.node_errors),
    (Id::GatewayClients, "", |_, gauges| gauges.clients),
    (Id::GatewaySessions, "", |_, gauges| gauges.logged_in),
    (Id::GatewaySessionsWaiting, "", |_, gauges| gauges.unlinked),
    (Id::GatewayAccepted, "", |stats, _| stats.accepted),
    (Id::GatewayClosed, "evicted", |stats, _| stats.evicted),
    (Id::GatewayClosed, "refused", |stats, _| stats.refused),
    (Id::GatewayClosed, "violation", |stats, _| stats.violations),
    (Id::GatewayClosed, "timeout", |stats, _| stats.timed_out),
    (Id::GatewayLoginsAccepted, "", |stats, _| stats.logins_accepted),
    (Id::GatewayLoginsRejected, "", |stats, _| stats.logins_rejected),
    (Id::GatewayRequests, "", |stats, _| stats.requests),
    (Id::GatewayRequestsStale, "", |stats, _| stats.requests_stale),
    (Id::GatewayRequestsResent, "", |stats, _| stats.requests_resent),
    (Id::GatewayHeldBytes, "", |_, gauges| gauges.held_bytes),
    (Id::GatewayMessages, "", |stats, _| stats.messages),
    (Id::GatewayBufferFull, "request", |stats, _| stats.request_buffer_full),
    (Id::GatewayBufferFull, "send", |stats, _| stats.send_buffer_full),
    (Id::GatewayLinksLost, "", |stats, _| stats.links_lost),
    (Id::GatewayResumes, "", |stats, _| stats.resumes),
    (Id::GatewayDropped, "resume_refused", |stats, _| stats.resumes_refused),
    (Id::GatewayDropped, "grace_expired", |stats, _| stats.grace_expired),
    (Id::GatewayStalls, "", |stats, _| stats.stalls),
];

/// Fails if a gateway with this configuration file is running. Call it before touching the event log's file.
pub fn refuse_second_start(config: &GatewayConfig) -> Result<(), Fatal> {
    if !GatewayConfig::names_of(&config.file).iter().any(|name| is_in_use(&name.metrics_file())) {
        return Ok(());
    }
    let what = format!("the gateway of {} is already running; nothing was changed", config.file.display());
    Err(Fatal::new(ExitCode::Bind, what))
}

#[derive(Debug)]
pub(super) struct Metrics {
    counters: Counters,
    path: PathBuf,
    /// Hard links to the file, which readers find after a symbolic link to the configuration has changed.
    aliases: Vec<PathBuf>,
    /// `None` once the file has its name, and if there is no file.
    staged: Option<StagedFile>,
    /// In the order of [`ROWS`].
    rows: Vec<Counter>,
    /// Whether there is a leader, its id and its term.
    leader: [Counter; 3],
}

impl Metrics {
    /// Creates the file under a temporary name, and directs the event log's warnings to it. As for a node, the file is
    /// not a condition of service.
    pub fn stage(config: &GatewayConfig) -> Result<Self, Fatal> {
        let mut aliases = Vec::from_iter(GatewayConfig::names_of(&config.file).iter().map(GatewayName::metrics_file));
        let path = aliases.pop().expect("a file has a resolved path");
        path.parent().into_iter().for_each(remove_orphans);
        let (counters, staged) = match Counters::stage_for_gateway(&path, &config.file) {
            Ok((counters, staged)) => (counters, Some(staged)),
            Err(error) => {
                report(&path, &error);
                let private = Counters::private_for_gateway();
                (private.map_err(setup_fatal("memory for metrics"))?, None)
            }
        };
        event_log::copy_warnings_to(counters.warnings());
        let leader = [Id::GatewayHasLeader, Id::GatewayLeaderId, Id::GatewayTerm];
        Ok(Self {
            rows: Vec::from_iter(ROWS.map(|(id, label, _)| counters.labelled(id, label))),
            leader: leader.map(|id| counters.counter(id)),
            counters,
            path,
            aliases,
            staged,
        })
    }

    pub fn counters(&self) -> &Counters {
        &self.counters
    }

    /// Replaces the file of the previous process.
    pub fn publish(&mut self) {
        match self.staged.take().map(StagedFile::publish) {
            None => {}
            Some(Err(error)) => report(&self.path, &error),
            Some(Ok(())) => {
                for alias in &self.aliases {
                    link(&self.path, alias).unwrap_or_else(|error| report(alias, &error));
                }
            }
        }
    }

    pub fn update(&self, relay: &Relay) {
        let stats = relay.stats();
        let gauges = relay.gauges();
        let leader = relay.leader();
        for (counter, (_, _, read)) in self.rows.iter().zip(ROWS) {
            counter.set(read(stats, &gauges));
        }
        let [has_leader, id, term] = &self.leader;
        id.set_optional(leader.map(|leader| leader.node));
        term.set_optional(leader.map(|leader| leader.term));
        has_leader.set(leader.is_some().into());
    }
}

/// Replaces `alias` atomically.
fn link(file: &Path, alias: &Path) -> io::Result<()> {
    let staged = alias.with_added_extension("new");
    let _ = fs::remove_file(&staged);
    fs::hard_link(file, &staged)?;
    fs::rename(staged, alias)
}

fn report(path: &Path, error: &io::Error) {
    tracing::error!(
        path = %path.display(),
        %error,
        "cannot create the metrics file, so the monitor will report this gateway as down. Remove any file at this \
         path, and at this path with the suffix .new, or free space on its file system; then restart or upgrade the \
         gateway"
    );
}
