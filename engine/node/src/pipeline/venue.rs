//! Reads what order entry and control need from the recovered state, before the engine agent takes it.

use super::parts::{Parts, setup_fatal};
use lockstep_config::proposals::VenueDefinition;
use lockstep_config::{Config, SPARE_CONNECTIONS};
use lockstep_control::admin::Followed;
use lockstep_control::admin::commands::seed::warn_if_file_differs;
use lockstep_control::disk_space::SpaceMonitor;
use lockstep_control::schedule::Schedule;
use lockstep_core::StateMachine;
use lockstep_journal::storage::Storage;
use lockstep_net::Waker;
use lockstep_order_entry::passwords::{LoginCache, Passwords, VerifierParts};
use lockstep_pipeline::secrets::logins::SharedLogins;
use lockstep_record::{LogIndex, Sequence, Timestamp};
use lockstep_runtime::counters::Counters;
use lockstep_runtime::event_log;
use lockstep_runtime::fatal::{ExitCode, Fatal};
use lockstep_storage::recovery::Recovered;
use std::sync::Arc;

/// Values from the recovered state, read before the engine takes it.
pub(super) struct Venue {
    /// The login cache that the nodes of a cluster share.
    pub logins: Arc<SharedLogins>,
    pub sessions: Sessions,
    pub control: Control,
}

/// The initial state of order entry.
pub(super) struct Sessions {
    pub verifier: VerifierParts,
    /// The last recovered record. The node listens once the engine has reported it as applied.
    pub ready: Sequence,
    pub sessions_max: u32,
    pub is_day_over: bool,
}

/// The initial state of the control worker.
pub(super) struct Control {
    pub passwords: Passwords,
    pub schedule: Schedule,
    pub followed: Followed,
    pub must_compare_file: bool,
    pub space: SpaceMonitor,
    pub begun: LogIndex,
}

impl Venue {
    pub(super) fn new<S: Storage, N>(
        config: &Config,
        recovered: &Recovered<S>,
        parts: &Parts<N>,
        order_entry_waker: Option<Waker>,
        counters: &Counters,
    ) -> Result<Self, Fatal> {
        let machine = &recovered.machine;
        let log = &recovered.log;
        let (followed, passwords, calendar) = Followed::start(machine);
        check_partition(config, machine)?;
        if machine.is_seeded() {
            let venue = VenueDefinition::of(machine);
            event_log::name_instruments(venue.symbols());
            warn_if_file_differs(config, &venue);
        } else if config.cluster.join.is_none() {
            config.check_seed()?;
        }
        let logins = Arc::new(SharedLogins::default());
        let cache = cache(config, recovered, parts)?;
        let verifier = VerifierParts {
            passwords: passwords.clone(),
            cache: match &parts.cluster_key {
                Some(key) => cache.share(key, Arc::clone(&logins)),
                None => cache,
            },
            connections_max: (parts.connections_max + SPARE_CONNECTIONS) as usize,
            hash_threads: config.logins.hash_threads as usize,
            waker: order_entry_waker,
        };
        let day = machine.day();
        let open_date = day.open.then_some(day.date);
        let platform = &parts.platform;
        let mut schedule = Schedule::new(calendar, open_date, day.date, Arc::clone(platform));
        schedule.resume(log.tail.timestamp);
        if machine.leader_state().closes_at != Timestamp(0) {
            schedule.continue_close(machine.leader_state().closes_at.0);
        }
        let is_single_node = !config.cluster.is_enabled();
        // In a cluster, cancel-only mode may have been caused by another node's disks.
        let is_cancel_only = is_single_node && machine.is_cancel_only();
        let streams = recovered.streams.root();
        let space = SpaceMonitor::new(config, log, streams, is_cancel_only, counters);
        let space = space.with_feed(config, &recovered.data);
        Ok(Self {
            logins,
            sessions: Sessions {
                verifier,
                ready: machine.last_sequence(),
                sessions_max: machine.bounds().sessions_max,
                is_day_over: !day.open,
            },
            control: Control {
                passwords,
                schedule,
                followed,
                must_compare_file: !machine.is_seeded(),
                space,
                begun: machine.last_index(),
            },
        })
    }
}

/// Opens the login cache, which survives process restarts until the host reboots. Without it, every
/// session's next login costs a password hash.
fn cache<S: Storage, N>(config: &Config, recovered: &Recovered<S>, parts: &Parts<N>) -> Result<LoginCache, Fatal> {
    let journal = recovered.log.meta.journal_id.to_string();
    let platform = || Arc::clone(&parts.platform);
    let persistent = LoginCache::open_for_directory(&config.data.directory, &journal, platform());
    persistent.or_else(|error| {
        (parts.report)(&format!("logins: the login cache will not survive a restart: {error}"));
        let ephemeral = LoginCache::ephemeral(platform());
        ephemeral.map_err(setup_fatal("login cache key"))
    })
}

/// Refuses the log of another partition, as after a restore from the wrong backup.
fn check_partition(config: &Config, machine: &StateMachine) -> Result<(), Fatal> {
    let configured = config.cluster.partition;
    let stored = machine.features().partition;
    if configured == stored || (stored == 0 && !machine.is_seeded()) {
        return Ok(());
    }
    let what = format!(
        "cluster.partition = {configured}, but the journal in {} is of partition {stored}, which cannot change. If \
         data.directory is wrong, correct it. If the wrong backup was restored, move the directory away and restore the backup of \
         partition {configured}. Change cluster.partition only if this node and its addresses belong to partition {stored}",
        config.data.directory.display()
    );
    Err(Fatal::new(ExitCode::Configuration, what))
}
