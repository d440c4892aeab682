//! Builds a whole node as values: every agent, ring and helper, but no thread.
//!
//! It needs the configuration, the result of recovery, and [`Parts`]. `serve` runs it on threads ([`super::host`]); a
//! test or the simulator runs it step by step ([`super::by_hand`]).

use crate::member::{self, LogEnds, WithOthers};
use crate::path::{LogShare, OrderPath, PathEnds};
use lockstep_api::config::{AgentName, Config, Idle, SPARE_CONNECTIONS, ThreadConfig};
use lockstep_api::proposals::{self, Proposal};
use lockstep_cluster::LinkCounters;
use lockstep_cluster::{ClusterTime, GroupQueries, reports};
use lockstep_control::admin::carriers::Carriers;
use lockstep_control::admin::report::{REFUSALS_BURST, REFUSALS_PERIOD_NS};
use lockstep_control::admin::submit::Submitter;
use lockstep_control::admin::{AdminServer, CommandContext, GroupWatch};
use lockstep_control::disk_space::SpaceWatch;
use lockstep_control::run::{Commands, OperatorHelper, OperatorParts, Skips};
use lockstep_control::schedule::Schedule;
use lockstep_core::StateMachine;
use lockstep_core::inspect::SessionView;
use lockstep_journal::archive::{ArchiveError, note_archive};
use lockstep_journal::recovery::Decides;
use lockstep_journal::seal::SealKey;
use lockstep_journal::storage::{DirectStorage, Storage};
use lockstep_net::{Limits, NetError, Waker};
use lockstep_order_entry::passwords::{self, Passwords, Proofs, Verifier, VerifierParts};
use lockstep_order_entry::{
    Elsewhere, Gateway, GatewayAgent, GatewayParts, GatewaySetup, Network, credentials,
};
use lockstep_pipeline::journal::storage_fatal;
use lockstep_pipeline::logins::SharedLogins;
use lockstep_pipeline::questions::EngineQueries;
use lockstep_pipeline::segments::SegmentHelper;
use lockstep_pipeline::status::Status;
use lockstep_raft::NodeId;
use lockstep_record::{LogIndex, Sequence, Timestamp};
use lockstep_runtime::agent::{Agent, Now, Stop};
use lockstep_runtime::clock::{SteadyClock, compare_with_log};
use lockstep_runtime::counters::Counters;
use lockstep_runtime::event_log::{self, Bucket};
use lockstep_runtime::fatal::{ExitCode, Fatal};
use lockstep_runtime::helper::Helper;
use lockstep_runtime::keyed_hash::KeyedHash;
use lockstep_runtime::platform::SharedPlatform;
use lockstep_runtime::sleeper::Sleeper;
use lockstep_runtime::task::{Steps, at_once};
use lockstep_storage::keeper::{KeeperParts, KeeperWork};
use lockstep_storage::live_copy::LiveCopyHelper;
use lockstep_storage::recovery::{Finish, Outside, Recovered, host_of, recover_in};
use lockstep_storage::snapshot::{SnapshotAgent, SnapshotRequest};
use lockstep_storage::stream_agent::StreamAgent;
use lockstep_storage::streams::EarlierStreams;
use lockstep_wire::soup::{Timing, User};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

/// What a node gets from outside, in addition to its configuration and storage.
#[derive(Debug)]
pub struct Parts<N> {
    pub platform: SharedPlatform,
    pub network: N,
    /// As configured, or fewer if there are not enough file descriptors.
    pub connections_max: u32,
    /// Receives lines for the operator about the start.
    pub report: fn(&str),
    /// If true, the operator confirms that the clock is right, however far it is from the log's last batch.
    pub accept_clock: bool,
    /// If true, recovery uses only the caller's thread, so that a run depends only on its seed.
    pub uses_one_thread: bool,
    /// By which the nodes of a group know each other; a node that runs alone needs none.
    pub cluster_key: Option<SealKey>,
}

impl<N: Network> Parts<N> {
    /// Recovers the node with the data folder `data`. Pass the result to [`Pipeline::new`].
    pub fn recover<S: Storage>(
        &mut self,
        config: &Config,
        data: &S,
    ) -> Result<Recovered<S>, Fatal> {
        if !config.cluster.is_group() {
            member::refuse_to_run_alone(data)?;
        }
        let network = &mut self.network;
        let mut reserve = || {
            let reserved = network.reserve(config.network.listen);
            reserved.map_err(|e| reserve_fatal(&e))
        };
        let mut outside = Outside {
            host: host_of(&self.platform)?,
            platform: Arc::clone(&self.platform),
            report: self.report,
            reserve_address: &mut reserve,
            uses_one_thread: self.uses_one_thread,
            decides: match config.cluster.is_group() {
                true => Decides::InGroup,
                false => Decides::Alone,
            },
        };
        let recovered = recover_in(data, config, &mut outside)?;
        let log_ns = recovered.log.tail.timestamp;
        // A node of a cluster whose clock is behind the log can take cluster time from a peer, and writes nothing before it has.
        // A clock that is far ahead still stops it: retention would remove snapshots and segments by that clock.
        if !config.cluster.is_group() || self.platform.wall_ns() >= log_ns {
            self.check_clock(log_ns)?;
        }
        Ok(recovered)
    }

    /// Refuses a wrong clock before anything is written with it.
    fn check_clock(&self, log_ns: u64) -> Result<(), Fatal> {
        let compared = compare_with_log(self.platform.wall_ns(), log_ns, self.accept_clock);
        let line = compared.map_err(|refusal| Fatal::new(ExitCode::Clock, refusal.to_string()))?;
        line.iter().for_each(|line| (self.report)(line));
        Ok(())
    }
}

/// What the helpers get from outside.
#[derive(Debug)]
pub struct HelperParts<S: Storage> {
    pub keeper: KeeperParts<S>,
    /// `None`: the admin socket is not served.
    pub admin: Option<AdminServer>,
    /// Nice value of the helper that creates segments.
    pub segments_nice: Option<i32>,
}

impl<S: Storage> HelperParts<S> {
    /// Without archive, key for seals and admin socket.
    pub fn none() -> Self {
        Self {
            keeper: KeeperParts {
                key: None,
                archive: None,
            },
            admin: None,
            segments_nice: None,
        }
    }
}

/// The archive, if it is there. Without it the venue trades, and keeps the whole log.
fn usable_archive<S: Storage>(journal: &S, archive: Option<S>) -> Result<Option<S>, Fatal> {
    let Some(archive) = archive else {
        return Ok(None);
    };
    match note_archive(journal, &archive) {
        Ok(()) => Ok(Some(archive)),
        Err(ArchiveError::Storage(error)) => Err(storage_fatal(&error)),
        Err(error) => {
            tracing::error!(
                "archive: {error}. Until the next start, nothing is archived or trimmed"
            );
            Ok(None)
        }
    }
}

/// Creates an agent on the thread that will run it, because an io_uring ring belongs to its thread.
pub type MakeAgent = Box<dyn FnOnce() -> Result<Box<dyn Agent>, Fatal> + Send>;

/// All parts of a node. Dropping it is like a crash: the next start recovers.
pub struct Pipeline<S: Storage = DirectStorage> {
    /// In the order of the data flow.
    pub agents: Vec<(AgentName, MakeAgent)>,
    pub helpers: Vec<Box<dyn Helper>>,
    /// Executes commands as the admin socket does.
    pub commands: Commands,
    /// Wakes the operator's helper.
    pub operator_waker: Waker,
    pub status: Arc<Status>,
    pub stop: Arc<Stop>,
    pub snapshot_request: Arc<SnapshotRequest>,
    /// Call this after a clean stop. It holds the journal's lock until then.
    pub finish: Finish<S>,
}

impl<S: Storage> std::fmt::Debug for Pipeline<S> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Pipeline")
            .field("status", &self.status)
            .finish_non_exhaustive()
    }
}

impl<S: Storage> Pipeline<S> {
    pub fn new<N: Network + 'static>(
        config: &Config,
        recovered: Recovered<S>,
        mut parts: Parts<N>,
        mut helper_parts: HelperParts<S>,
        counters: &Counters,
    ) -> Result<Self, Fatal> {
        let stop = Arc::<Stop>::default();
        let (mut watch, mut time) = (None, None);
        if config.cluster.is_group() {
            let report = reports::of_this_program(config.cluster.node, &*parts.platform);
            let clock = Arc::new(SteadyClock::new(parts.platform));
            parts.platform = Arc::clone(&clock) as _;
            watch = Some(GroupWatch::new(report));
            time = Some(ClusterTime::new(clock, parts.accept_clock));
        }
        let (waker, is_of_engine) = gateway_waker(config)?;
        let venue = Venue::new(config, &recovered, &parts, waker.clone(), counters)?;
        let Recovered {
            machine,
            log,
            streams,
            reader,
            finish,
            unlogged,
        } = recovered;
        let platform = parts.platform;
        let log_ends = LogEnds {
            committed: log.committed,
            tail: log.tail,
        };
        let logged_members = machine.members().iter();
        let logged_members = logged_members.map(|m| NodeId(m.report.node)).collect();
        let to_engine = waker.clone().filter(|_| is_of_engine);
        let (by_engine, by_consensus) = match is_of_engine {
            true => (None, waker.clone()),
            false => (waker.clone(), None),
        };
        let mut path = OrderPath::new(config, machine, log, 2, by_engine, &platform, counters)?;
        path.consensus.waker = by_consensus;
        let archive = &mut helper_parts.keeper.archive;
        *archive = usable_archive(&path.log.storage, archive.take())?;
        path.log.archive.clone_from(archive);
        path.log.streams = Some(streams.root().clone());
        let sleeper = Sleeper::new().map_err(setup_fatal("descriptor of a sleeping helper"))?;
        let operator_waker = sleeper.waker();
        let (consensus, group_helpers, group_requests) = match path.member.zip(time) {
            None => (made(path.consensus.take(path.alone)), Vec::new(), None),
            Some(((member, digests), time)) => {
                let key = parts.cluster_key.ok_or_else(|| {
                    Fatal::new(ExitCode::Configuration, "a node of a group needs its key")
                })?;
                let outside = (Arc::clone(&platform), parts.network.for_nodes(), key);
                let built = member::build(
                    config,
                    path.consensus,
                    member,
                    log_ends,
                    &path.log,
                    WithOthers {
                        digests,
                        time,
                        logins: venue.logins,
                        report: reports::of_this_program(config.cluster.node, &*platform),
                        operator: operator_waker.clone(),
                        counters: LinkCounters::new(counters),
                        logged_members,
                    },
                    outside,
                )?;
                (built.agent, built.helpers, Some(built.requests))
            }
        };
        let (ends, log) = (path.ends, path.log);
        let PathEnds { status, egress, .. } = ends;
        if let Some(waker) = &waker {
            status.set_gateway_waker(waker.clone());
        }
        let Ok([to_gateway, to_streams]) = <[_; 2]>::try_from(egress) else {
            unreachable!("two readers were asked for");
        };
        let flush_wanted = Arc::<AtomicBool>::default();
        let stream_folder = streams.root().clone();
        let stream = StreamAgent::new(to_streams, streams, Arc::clone(&flush_wanted), counters);

        let boot_id = platform.boot_id().map_err(setup_fatal("this boot's id"))?;
        let (earlier_streams, library) =
            EarlierStreams::new(stream_folder.clone(), &config.streams);
        let (verifier, proving, hashing) = Verifier::new(venue.verifier);
        let gateway = GatewayParts {
            timing: timing(config),
            connections_max: parts.connections_max as usize,
            requests_max: config.network.requests_per_second_max,
            proxies: config.network.proxies.clone(),
            next_numbers: venue.next_numbers,
            day_over: venue.is_day_over,
            ingress: ends.ingress,
            egress: to_gateway,
            verifier,
            logins: config.logins.clone(),
            streams: reader,
            earlier_streams,
            earlier_readers_max: config.streams.readers_max as usize,
            flush_wanted,
            hash: KeyedHash(
                platform
                    .random_id()
                    .map_err(setup_fatal("random numbers"))?,
            ),
            elsewhere: (config.cluster.is_group())
                .then(|| Elsewhere::new(config.cluster.node, Arc::clone(&status))),
        };
        let gateway = Gateway::new(gateway, counters);
        let bypass = parts.network.bypass();
        let setup = GatewaySetup {
            network: parts.network,
            limits: limits(config, parts.connections_max),
            listen: config.network.listen,
            ready: venue.ready,
            status: Arc::clone(&status),
            waker,
        };
        let pages = Arc::clone(path.engine.pages());
        let mut agents: Vec<(AgentName, MakeAgent)> = vec![
            (
                AgentName::Gateway,
                Box::new(move || Ok(Box::new(GatewayAgent::new(gateway, setup)?))),
            ),
            (AgentName::Sequencer, made(path.sequencer)),
            (AgentName::Consensus, consensus),
            (AgentName::Journal, made(path.journal)),
            (AgentName::Engine, made(path.engine)),
            (AgentName::Stream, made(stream)),
        ];
        let LogShare {
            buffer,
            storage,
            meta,
            preparer,
            ..
        } = log;
        let live_copy = match helper_parts.keeper.archive.clone() {
            Some(archive) if config.archive.live => {
                let buffer = Arc::clone(&buffer);
                let copy = LiveCopyHelper::new(&storage, &meta, archive, buffer, counters);
                Some(copy)
            }
            _ => None,
        };
        let keeper = KeeperWork::new(
            config,
            helper_parts.keeper,
            &storage,
            &meta,
            Arc::clone(&buffer),
            Arc::clone(&platform),
            (stream_folder, boot_id),
        )?;
        let snapshot_request = Arc::<SnapshotRequest>::default();
        let has_snapshot = |t: &ThreadConfig| t.agents.contains(&AgentName::Snapshot);
        let has_snapshot_agent = config.threads.iter().any(has_snapshot);
        if has_snapshot_agent {
            let (what, request) = (config.snapshot.clone(), Arc::clone(&snapshot_request));
            let agent = SnapshotAgent::new(storage, meta, what, buffer, request, counters);
            let agent = agent.in_group(config.cluster.is_group()).scrubbing(pages);
            let agent = agent.with_capacity(platform.capacity());
            agents.push((AgentName::Snapshot, made(agent)));
        }
        let mut helpers: Vec<Box<dyn Helper>> = vec![
            Box::new(SegmentHelper::new(preparer, helper_parts.segments_nice)),
            Box::new(keeper),
            Box::new(library),
            Box::new(proving),
        ];
        helpers.extend(group_helpers);
        helpers.extend(live_copy.map(|copy| Box::new(copy) as Box<dyn Helper>));
        helpers.extend(hashing.into_iter().map(|h| Box::new(h) as Box<dyn Helper>));
        let (steps, commands) = (Steps::default(), Commands::default());
        let submitter = Submitter::new(
            ends.operator,
            ends.results,
            Arc::clone(&stop),
            steps.clone(),
            Arc::clone(&status),
        );
        let context = CommandContext {
            config: config.clone(),
            queries: EngineQueries::new(ends.questions, steps.clone()).with_waker(to_engine),
            group: group_requests.map(|requests| GroupQueries::new(requests, steps.clone())),
            submitter,
            schedule: venue.schedule,
            passwords: venue.passwords,
            space: venue.space,
            status: Arc::clone(&status),
            snapshots: has_snapshot_agent.then(|| Arc::clone(&snapshot_request)),
            carriers: Carriers {
                requests: bypass,
                steps: steps.clone(),
                captured_at_ns: 0,
            },
            refusals: Bucket::new(REFUSALS_BURST, REFUSALS_PERIOD_NS),
            watch,
            platform,
            featured: Vec::new(),
            unfinished: Default::default(),
        };
        helpers.push(Box::new(OperatorHelper::new(OperatorParts {
            context,
            server: helper_parts.admin,
            opening: venue.opening,
            skips: Skips::new(unlogged),
            begun: venue.begun,
            commands: commands.clone(),
            stop: Arc::clone(&stop),
            steps,
            sleeper,
        })));
        Ok(Self {
            agents,
            helpers,
            commands,
            operator_waker,
            status,
            stop,
            snapshot_request,
            finish,
        })
    }
}

fn made<A: Agent + Send + 'static>(agent: A) -> MakeAgent {
    Box::new(move || Ok(Box::new(agent)))
}

fn reserve_fatal(error: &NetError) -> Fatal {
    match error {
        NetError::NoCard { .. } | NetError::BypassImpossible { .. } => {
            Fatal::new(ExitCode::Setup, format!("network.bypass: {error}"))
        }
        _ => Fatal::new(ExitCode::Bind, format!("network.listen: {error}")),
    }
}

fn setup_fatal(what: &'static str) -> impl Fn(std::io::Error) -> Fatal {
    move |e| Fatal::new(ExitCode::Setup, format!("{what}: {e}"))
}

/// Values from the recovered state, read before the engine takes it.
struct Venue {
    passwords: Passwords,
    /// Of a group.
    logins: Arc<SharedLogins>,
    verifier: VerifierParts,
    schedule: Schedule,
    space: SpaceWatch,
    opening: Vec<Proposal>,
    begun: LogIndex,
    /// The last record of `opening`. Clients are served when it has been applied.
    ready: Sequence,
    next_numbers: Vec<u64>,
    is_day_over: bool,
}

impl Venue {
    fn new<S: Storage, N>(
        config: &Config,
        recovered: &Recovered<S>,
        parts: &Parts<N>,
        gateway_waker: Option<Waker>,
        counters: &Counters,
    ) -> Result<Self, Fatal> {
        let (machine, log) = (&recovered.machine, &recovered.log);
        let passwords = Passwords::new(credentials::of_start(
            &users(machine),
            &passwords::credentials(config)?,
        ));
        let sessions_max = sessions_max(config, machine);
        let logins = Arc::new(SharedLogins::new(sessions_max));
        let proofs = proofs(config, recovered, parts, sessions_max)?;
        let verifier = VerifierParts {
            passwords: passwords.clone(),
            proofs: match &parts.cluster_key {
                Some(key) => proofs.share(key, Arc::clone(&logins)),
                None => proofs,
            },
            connections_max: (parts.connections_max + SPARE_CONNECTIONS) as usize,
            hash_threads: config.logins.hash_threads as usize,
            waker: gateway_waker,
        };
        name_instruments(config, machine);
        let day = machine.day();
        let open_date = day.open.then_some(day.date);
        let platform = &parts.platform;
        let mut schedule = Schedule::new(
            config.day.clone(),
            open_date,
            day.date,
            Arc::clone(platform),
        );
        let venue_now_ns = platform.wall_ns().max(log.tail.timestamp);
        schedule.resume(log.tail.timestamp);
        if machine.handover().closes_at != Timestamp(0) {
            schedule.continue_close(machine.handover().closes_at.0);
        }
        // A member of a group sees to the calendar when it leads.
        let mut opening = match config.cluster.is_group() {
            false => opening_proposals(config, machine, &mut schedule, venue_now_ns),
            true => at_once(proposals::explained_proposals(config, machine)),
        };
        let is_alone = !config.cluster.is_group();
        // In a group, the state may be due to another node's disks.
        let is_cancel_only = is_alone && machine.is_cancel_only();
        let streams = recovered.streams.root();
        let mut space = SpaceWatch::new(config, log, streams, is_cancel_only, counters);
        // This happens before any client is served.
        let now = Now {
            monotonic_ns: platform.monotonic_ns(),
        };
        if is_alone {
            let first_look = space.look(now, platform.wall_ns());
            opening.extend(first_look.map(Proposal::new));
        }
        Ok(Self {
            passwords,
            logins,
            verifier,
            schedule,
            space,
            // A node that does not lead says who does, and need not wait for that.
            ready: match is_alone {
                true => {
                    let first = opening.len() + recovered.unlogged.skips.len();
                    Sequence(machine.last_sequence().0 + first as u64)
                }
                false => machine.last_sequence(),
            },
            opening,
            begun: machine.last_index(),
            next_numbers: next_numbers(config, machine),
            is_day_over: !day.open,
        })
    }
}

/// Creates the waker of the gateway's thread, if that parks and waits for another thread: for the engine's answers, or, if the
/// engine runs there too (then the second value is true), for commits. Without it they would wait until the thread wakes by
/// itself.
fn gateway_waker(config: &Config) -> Result<(Option<Waker>, bool), Fatal> {
    let mut threads = config.threads.iter();
    let Some(thread) = threads.find(|t| t.agents.contains(&AgentName::Gateway)) else {
        return Ok((None, false));
    };
    let has_engine = thread.agents.contains(&AgentName::Engine);
    let waits = !has_engine || !thread.agents.contains(&AgentName::Consensus);
    let waker = (thread.idle == Idle::Park && waits).then(Waker::new);
    let waker = waker.transpose().map_err(setup_fatal("gateway's waker"))?;
    Ok((waker, has_engine))
}

/// Opens the proofs of passwords from earlier processes since the machine's start. Without them, every member's next
/// login costs a hash.
fn proofs<S: Storage, N>(
    config: &Config,
    recovered: &Recovered<S>,
    parts: &Parts<N>,
    sessions_max: u32,
) -> Result<Proofs, Fatal> {
    let journal = recovered.log.meta.journal_id.to_string();
    let platform = || Arc::clone(&parts.platform);
    let kept = Proofs::of_folder(&config.data.directory, &journal, sessions_max, platform());
    kept.or_else(|error| {
        (parts.report)(&format!("logins: no proofs outlive this process: {error}"));
        let made = Proofs::of_process(sessions_max, platform());
        made.map_err(setup_fatal("key of login proofs"))
    })
}

/// Gives the event log the symbols of instruments: those in the state, and those that the configuration will define.
fn name_instruments(config: &Config, machine: &StateMachine) {
    let defined = machine.instruments().map(|instrument| {
        let symbol = String::from_utf8_lossy(&instrument.symbol);
        (instrument.instrument.0, symbol.trim_end().to_owned())
    });
    let configured = config.instruments.iter().map(|i| (i.id, i.symbol.clone()));
    event_log::name_instruments(configured.chain(defined).collect());
}

/// The first records that the node proposes: definitions which the log lacks, and what the schedule demands.
fn opening_proposals(
    config: &Config,
    machine: &StateMachine,
    schedule: &mut Schedule,
    venue_now_ns: u64,
) -> Vec<Proposal> {
    let mut proposals = at_once(proposals::explained_proposals(config, machine));
    if schedule.is_left_open() {
        proposals::leave_day_times(&mut proposals);
    }
    let due = schedule.due_at_start(venue_now_ns);
    proposals.extend(due.into_iter().map(Proposal::new));
    proposals
}

/// The sessions with their users in the state.
fn users(machine: &StateMachine) -> Vec<(u32, User)> {
    let user = |session: SessionView| {
        let name = String::from_utf8_lossy(&session.user).trim_end().to_owned();
        Some((session.session.0, User::new(&name).ok()?))
    };
    machine.sessions().filter_map(user).collect()
}

/// Highest id of a session, by the log or by the configuration.
fn sessions_max(config: &Config, machine: &StateMachine) -> u32 {
    let bound = machine.bounds().sessions_max;
    bound.max(config.bounds.sessions_max)
}

/// Next outbound number of each session, by id. Index 0 is not used.
fn next_numbers(config: &Config, machine: &StateMachine) -> Vec<u64> {
    let highest = sessions_max(config, machine);
    let mut numbers = vec![1; highest as usize + 1];
    for session in machine.sessions() {
        numbers[session.session.0 as usize] = session.next_outbound.0;
    }
    numbers
}

fn timing(config: &Config) -> Timing {
    const MS: u64 = 1_000_000;
    Timing {
        login_timeout_ns: config.network.login_timeout_ms * MS,
        heartbeat_interval_ns: config.network.heartbeat_ms * MS,
        idle_timeout_ns: config.network.peer_timeout_ms * MS,
    }
}

fn limits(config: &Config, connections_max: u32) -> Limits {
    Limits {
        connections_max: connections_max + SPARE_CONNECTIONS,
        // After a start, all members may connect at once.
        accept_burst: connections_max,
        send_buffer_bytes: config.network.send_buffer_bytes,
        receive_tail_max: 2 * lockstep_wire::soup::CLIENT_FRAME_LENGTH_MAX as u32,
        ..Limits::default()
    }
}
