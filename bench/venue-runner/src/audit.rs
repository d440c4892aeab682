//! The audit after a crash: compares the clients' records with an independent replay of the
//! journal.
//!
//! The replay shares only the state machine with the node, and reads the segments from the first
//! batch. Every comparison reports how much it compared.

use crate::child::WithDeadline;
use crate::flow::Flow;
use lockstep_client::Trader;
use lockstep_core::{Capacity, StateMachine};
use lockstep_journal::directory::read_meta;
use lockstep_journal::reader::{JournalReader, ReadOptions};
use lockstep_journal::storage::DirectStorage;
use lockstep_pipeline::poison::Exclusions;
use lockstep_record::event::{Control, Delivery, Event, EventSink};
use lockstep_record::ouch::side;
use lockstep_record::{Price, Quantity, SessionId, Side};
use lockstep_storage::replay::Replayer;
use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;
use thiserror::Error;

/// A discrepancy that an audit found.
#[derive(Debug, Error)]
pub enum AuditError {
    #[error("the journal cannot be replayed: {0}")]
    Replay(String),
    #[error("the venue stopped cleanly, but did not print its state hash")]
    NoHash,
    #[error(
        "the venue's state hash is {venue} at sequence {venue_sequence}, an independent replay gives \
         {replay} at sequence {replay_sequence}"
    )]
    Hash { venue: String, venue_sequence: u64, replay: String, replay_sequence: u64 },
    #[error("the state does not have the first client's session")]
    NoSession,
    #[error("session {session}: {what}")]
    Session { session: u32, what: String },
    #[error("only {compared} {what} were compared, but the audit requires at least {least}")]
    TooFew { what: &'static str, compared: u64, least: u64 },
}

/// The result of a replay.
#[derive(Debug)]
pub struct Replayed {
    pub machine: StateMachine,
    pub batches: u64,
    pub records: u64,
    pub digests_compared: u64,
}

impl Replayed {
    pub fn hash(&self) -> String {
        hex::encode(self.machine.state_hash())
    }

    pub fn sequence(&self) -> u64 {
        self.machine.last_sequence().0
    }
}

struct NullSink;

impl EventSink for NullSink {
    fn deliver(&mut self, _: &Delivery, _: Event<'_>) {}
    fn control(&mut self, _: &Control) {}
}

/// Replays the journal directory of a stopped venue with a new state machine.
pub fn replay(journal: &Path) -> Result<Replayed, AuditError> {
    replay_until(journal, u64::MAX)
}

/// Like [`replay`], but stops after the batch at `index`.
pub fn replay_until(journal: &Path, index: u64) -> Result<Replayed, AuditError> {
    let failed = |error: &dyn std::fmt::Display| AuditError::Replay(error.to_string());
    let storage = DirectStorage::open(journal).map_err(|e| failed(&e))?;
    let meta = read_meta(&storage).map_err(|e| failed(&e))?;
    let left_out = Exclusions::read(&storage).map_err(|e| failed(&e))?;
    let machine = StateMachine::new(Capacity::default());
    let mut replayer = Replayer::new(machine).excluding(left_out);
    let mut reader = JournalReader::new(storage, &meta, ReadOptions::ALL);
    while let Some(batch) = reader.next_batch().map_err(|e| failed(&e))?
        && batch.header.index <= index
    {
        replayer.apply(&batch, &mut NullSink).map_err(|e| failed(&e))?;
    }
    let Replayer { machine, batches, records, digests_compared, .. } = replayer;
    Ok(Replayed { machine, batches, records, digests_compared })
}

/// The state hash and the sequence that `binary journal replay` prints for a data directory.
pub fn replay_in_child(binary: &Path, data: &Path) -> Result<(String, u64), AuditError> {
    let failed = |what: String| AuditError::Replay(what);
    let output = Command::new(binary)
        .args(["journal", "replay", "--json"])
        .arg(data)
        .output_in_time()
        .map_err(|e| failed(e.to_string()))?;
    if !output.status.success() {
        return Err(failed(String::from_utf8_lossy(&output.stderr).into_owned()));
    }
    let found: serde_json::Value = serde_json::from_slice(&output.stdout).map_err(|e| failed(e.to_string()))?;
    match (found["state_hash"].as_str(), found["sequence"].as_u64()) {
        (Some(hash), Some(sequence)) => Ok((hash.to_owned(), sequence)),
        _ => Err(failed(format!("no state hash in {found}"))),
    }
}

/// Checks that the node and the replay reached the same state.
pub fn compare_hashes(venue: Option<(String, u64)>, replayed: &Replayed) -> Result<(), AuditError> {
    let (hash, sequence) = venue.ok_or(AuditError::NoHash)?;
    let replay = replayed.hash();
    let replay_sequence = replayed.sequence();
    if (&hash, sequence) == (&replay, replay_sequence) {
        return Ok(());
    }
    Err(AuditError::Hash { venue: hash, venue_sequence: sequence, replay, replay_sequence })
}

/// How much was compared.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Compared {
    pub sessions: u64,
    pub open_orders: u64,
    /// Number of messages. Each session's next number in the state must follow the last one that the client received.
    pub messages: u64,
}

/// Side, price and open quantity by UserRefNum and order reference.
type Open = BTreeMap<(u32, u64), (Side, Price, Quantity)>;

/// Checks that the state matches what the clients received: every open order with its terms, and
/// every session's next message number. No request may be outstanding.
pub fn compare_sessions(flow: &Flow, machine: &StateMachine) -> Result<Compared, AuditError> {
    let first = machine.find_session(flow.first_user()).ok_or(AuditError::NoSession)?;
    compare_traders(first.0, flow.traders().traders(), machine)
}

/// Compares the traders' records with the state. The first trader has session `first`.
pub fn compare_traders(first: u32, traders: &[Trader], machine: &StateMachine) -> Result<Compared, AuditError> {
    let mut compared = Compared::default();
    for (session, trader) in (first..).zip(traders) {
        let wrong = |what: String| Err(AuditError::Session { session, what });
        let Some(view) = machine.session(SessionId(session)) else {
            return wrong("is not in the state".to_owned());
        };
        let next = trader.history().next_number();
        if view.next_outbound.0 != next {
            let state = view.next_outbound.0;
            return wrong(format!("expects message {next} next, but the state has {state}"));
        }
        let client: Open = trader
            .orders()
            .iter()
            .filter(|(_, order)| !order.open.is_zero())
            .map(|(id, o)| ((id.user_ref, o.order_reference.0), (o.side, o.price, o.open)))
            .collect();
        let state: Open = machine
            .open_orders(SessionId(session))
            .map(|o| {
                let side = if o.side == side::BUY { Side::Buy } else { Side::Sell };
                ((o.user_ref.number, o.reference.0), (side, o.price, o.open))
            })
            .collect();
        if client != state {
            return wrong(difference(&client, &state));
        }
        let last = machine.last_user_ref(SessionId(session), 0);
        if !lockstep_record::event::is_after(trader.next_user_ref(), last) {
            return wrong(format!("the state has UserRefNum {last}, which the client never sent"));
        }
        compared.sessions += 1;
        compared.open_orders += client.len() as u64;
        compared.messages += trader.history().count();
    }
    Ok(compared)
}

/// Describes the first order that differs.
fn difference(client: &Open, state: &Open) -> String {
    let lost = client.iter().find(|(id, terms)| state.get(id) != Some(terms));
    let added = state.iter().find(|(id, terms)| client.get(id) != Some(terms));
    format!(
        "{} open orders at the client, {} in the state; the client has {lost:?}, the state has {added:?}",
        client.len(),
        state.len()
    )
}
