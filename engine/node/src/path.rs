//! Builds the order path: sequencer, journal, consensus and engine, with the ingress and egress
//! rings.
//!
//! A node adds order entry to it. Benchmarks use the same path and write to the rings directly.

use lockstep_config::{AcknowledgementPolicy, Config};
use lockstep_core::StateMachine;
use lockstep_journal::directory::JournalMeta;
use lockstep_journal::segment::SegmentPreparer;
use lockstep_journal::storage::{DirectStorage, Storage};
use lockstep_journal::writer::WriterOptions;
use lockstep_journal::{Appender, LogBuffer};
use lockstep_pipeline::consensus::Solo;
use lockstep_pipeline::consensus_agent::ConsensusParts;
use lockstep_pipeline::engine::EngineAgent;
use lockstep_pipeline::journal::JournalAgent;
use lockstep_pipeline::leadership::Leadership;
use lockstep_pipeline::queries::{self, QuerySlot, RecordResultReceiver};
use lockstep_pipeline::sequencer::{BatchLimits, Sequencer, SequencerAgent};
use lockstep_pipeline::sink::{EgressSink, FRAME_MAX};
use lockstep_pipeline::status::batch_times::BatchTimes;
use lockstep_pipeline::status::wakers::Wakers;
use lockstep_pipeline::status::{AppliedDigest, Status};
use lockstep_pipeline::suspension::PendingHalts;
use lockstep_record::{Term, Timestamp};
use lockstep_runtime::clock::BatchClock;
use lockstep_runtime::counters::{ChecksumKind, CounterId, Counters};
use lockstep_runtime::fatal::{ExitCode, Fatal};
use lockstep_runtime::platform::SharedPlatform;
use lockstep_runtime::ring;
use lockstep_storage::recovery::{OpenLog, ReplicaLog};
use std::sync::Arc;

const OPERATOR_RING_BYTES: usize = 4 << 20;

/// The four agents, the outer ends of their rings, and the workers' access to the log.
#[derive(Debug)]
pub struct OrderPath<S: Storage = DirectStorage> {
    pub sequencer: SequencerAgent<Appender, SharedPlatform>,
    pub journal: JournalAgent<S>,
    pub consensus: ConsensusParts,
    /// The consensus of a single node.
    pub solo: Solo,
    /// A replica's log state. `None` on a single node.
    pub replica: Option<ReplicaLog<S>>,
    pub engine: EngineAgent,
    pub ends: PathEnds,
    pub log: LogAccess<S>,
}

/// The ring ends where records enter the path and messages leave it.
#[derive(Debug)]
pub struct PathEnds {
    /// Client requests, written by order entry.
    pub ingress: ring::Producer,
    /// Operator records, written by the control worker. Client load cannot starve them.
    pub operator: ring::Producer,
    /// Outbound messages. Each consumer receives all of them.
    pub egress: Vec<ring::Consumer>,
    /// The depths of the ingress and the egress ring.
    pub depths: [ring::DepthGauge; 2],
    /// The results of the operator's records.
    pub results: RecordResultReceiver,
    /// Queries against the state machine.
    pub queries: Arc<QuerySlot>,
    pub status: Arc<Status>,
}

/// The workers' access to the log.
#[derive(Debug)]
pub struct LogAccess<S: Storage = DirectStorage> {
    pub buffer: Arc<LogBuffer>,
    pub storage: S,
    /// The archive, which holds the segments that were trimmed from `storage`.
    pub archive: Option<S>,
    /// The stream directories of earlier trading days, for state sync to a new node.
    pub streams: Option<S>,
    pub meta: JournalMeta,
    pub preparer: SegmentPreparer<S>,
}

impl<S: Storage> OrderPath<S> {
    /// Builds the path on a recovered log. `egress_readers` is the number of egress ring consumers.
    pub fn new(
        config: &Config,
        machine: StateMachine,
        log: OpenLog<S>,
        egress_readers: usize,
        wakers: Wakers,
        platform: &SharedPlatform,
        counters: &Counters,
    ) -> Result<Self, Fatal> {
        let new_ring = |bytes, readers, what: &str| {
            let created = ring::create(bytes, readers);
            created.map_err(|e| Fatal::new(ExitCode::Setup, format!("{what}: {e}")))
        };
        let network = &config.network;
        let (ingress, from_order_entry) = new_ring(network.ingress_ring_bytes as usize, 1, "ingress ring")?;
        let (operator, from_operator) = new_ring(OPERATOR_RING_BYTES, 1, "operator ring")?;
        let (to_clients, egress) = new_ring(network.egress_ring_bytes as usize, egress_readers, "egress ring")?;
        let depths = [ingress.gauge(), to_clients.gauge()];
        let (results, results_out, queries) =
            queries::create().map_err(|e| Fatal::new(ExitCode::Setup, format!("operator result ring: {e}")))?;
        let status = status_of(&machine, wakers, platform, counters);
        let buffer = Arc::clone(&log.buffer);
        let committed = log.end();
        let leadership = Arc::new(match log.member {
            Some(_) => Leadership::clustered(),
            None => Leadership::default(),
        });
        let policy = config.acknowledge.policy;
        status.set_may_defer_writes(policy != AcknowledgementPolicy::Durable);
        if log.member.is_none() && policy == AcknowledgementPolicy::Durable {
            status.set_durability(lockstep_admin_api::protocol::Durability::Disk);
        }
        let batch_limits = BatchLimits {
            records_max: config.journal.batch_records_max,
            // The journal may have been formatted with smaller segments than are configured now.
            bytes_max: (config.journal.batch_bytes_max as usize).min(log.appender.body_length_max()),
        };
        let sequencer = Sequencer::new(
            log.appender,
            BatchClock::new(Arc::clone(platform), Timestamp(log.tail.timestamp)),
            from_operator.into_iter().chain(from_order_entry).collect(),
            batch_limits,
            Arc::clone(&status),
            counters,
        );
        let writer = log.writer.with_options(WriterOptions { depth: config.journal.writes_in_flight as usize });
        let consensus = ConsensusParts {
            log: log.consensus_reader,
            buffer: Arc::clone(&buffer),
            status: Arc::clone(&status),
            committed,
            leadership: Arc::clone(&leadership),
            pending_halts: PendingHalts::new(&machine),
            commit_index: counters.counter(CounterId::CommitIndex),
        };
        let sink = EgressSink::new(to_clients, spill_bytes(config, &machine)).with_results(results);
        let engine = EngineAgent::new(
            machine,
            log.engine_reader,
            Arc::clone(&buffer),
            sink,
            Arc::clone(&status),
            Arc::clone(&queries),
            counters,
        )
        .with_hold(log.hold)
        .with_digests(log.digests);
        let is_forked = log.member.is_none() && Term(log.tail.term) < log.loss_term;
        let timeline = is_forked.then(|| lockstep_pipeline::timeline::start(&**platform));
        Ok(Self {
            sequencer: SequencerAgent::new(sequencer, leadership),
            journal: JournalAgent::new(writer, Arc::clone(&buffer), Arc::clone(&status), counters),
            consensus,
            solo: Solo::new(log.term, policy, committed).with_timeline(timeline),
            replica: log.member,
            engine,
            ends: PathEnds { ingress, operator, egress, depths, results: results_out, queries, status },
            log: LogAccess {
                buffer,
                storage: log.storage,
                archive: None,
                streams: None,
                meta: log.meta,
                preparer: log.preparer,
            },
        })
    }
}

fn status_of(machine: &StateMachine, wakers: Wakers, platform: &SharedPlatform, counters: &Counters) -> Arc<Status> {
    let applied = AppliedDigest {
        index: machine.last_index(),
        digest: machine.digest(),
        feature_set: machine.features().set_version,
    };
    let mut status = Status::new(applied, machine.last_index());
    status.wakers = wakers;
    status.digests = counters.checksums(ChecksumKind::Digest);
    status.streams.checksums = counters.checksums(ChecksumKind::Streams);
    status.feed.checksums = counters.checksums(ChecksumKind::Feed);
    status.batch_times = BatchTimes::new(Some(Arc::clone(platform)));
    status.suspension.publish(machine);
    status.set_applied(applied, machine.last_sequence(), machine.next_deadline());
    Arc::new(status)
}

/// Returns the address space for the messages that one batch can produce: two executions for each
/// order that can rest, and a few messages for each record.
fn spill_bytes(config: &Config, machine: &StateMachine) -> usize {
    let orders = machine.bounds().open_orders_max.max(config.capacity.open_orders_max) as usize;
    (2 * orders + 8 * config.journal.batch_records_max as usize) * (FRAME_MAX + 8)
}
