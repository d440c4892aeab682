//! Finds who has cancelled an order. A large cancel removes its orders over many batches, so the record that is being
//! applied when an order's message is sent may have nothing to do with it.

use crate::print::fields::trimmed;
use crate::print::words::Names;
use lockstep_feed::order_tracker::LiveOrder;
use lockstep_record::codes::{entry_state, scope};
use lockstep_record::command::{MassCancel, OperatorMassCancel, SetEntryState};
use lockstep_record::event::CancelReason;
use lockstep_record::ouch::side;
use lockstep_record::{FirmId, Kind, Record};

/// The record behind an event.
#[derive(Clone)]
pub struct Cause {
    pub sequence: u64,
    pub kind: Kind,
    /// 0 unless a session has sent it.
    pub session: u32,
    /// What it is, and who has sent it.
    pub text: String,
}

impl Cause {
    pub fn of(sequence: u64, record: &Record<'_>, names: &Names) -> Self {
        let header = record.header();
        let text = names.signed_command(record, None).unwrap_or_else(|| names.request(record));
        Self { sequence, kind: header.kind, session: header.source.session.0, text }
    }
}

/// A record that cancels many orders, and selects a traced one.
struct Candidate {
    chain: u64,
    reason: CancelReason,
    /// False if the record may have spared the order, because of a condition that a trace cannot evaluate.
    is_certain: bool,
    cause: Cause,
}

/// The candidates, in the order of the log.
#[derive(Default)]
pub struct MassCancels(Vec<Candidate>);

impl MassCancels {
    /// Call it before `record` is applied. `live` are the traced orders.
    pub fn note<'a>(
        &mut self,
        sequence: u64,
        record: &Record<'_>,
        live: impl Iterator<Item = &'a LiveOrder>,
        names: &Names,
    ) {
        let reason = match record.header().kind {
            Kind::OPERATOR_MASS_CANCEL | Kind::SET_ENTRY_STATE => CancelReason::Supervisory,
            Kind::MASS_CANCEL => CancelReason::User,
            Kind::DISCONNECT | Kind::LOGOUT => CancelReason::System,
            _ => return,
        };
        for order in live {
            if let Some(is_certain) = selects(record, order, names) {
                self.0.push(Candidate {
                    chain: order.life,
                    reason,
                    is_certain,
                    cause: Cause::of(sequence, record, names),
                });
            }
        }
    }

    /// Call it if the record `sequence` was refused.
    pub fn forget(&mut self, sequence: u64) {
        self.0.retain(|it| it.cause.sequence != sequence);
    }

    /// Call it when no cancel is in progress. A disconnect that has not cancelled its order by then has spared it, and
    /// must not be blamed for a later cancel by market-maker protection.
    pub fn forget_disconnects(&mut self) {
        self.0.retain(|it| it.reason != CancelReason::System);
    }

    /// The record that has cancelled the order of `chain` for this reason, if it is one that cancels many.
    pub fn find(&self, chain: u64, reason: CancelReason) -> Option<&Cause> {
        let mut candidates = self.0.iter().filter(|it| it.chain == chain && it.reason == reason);
        candidates.clone().find(|it| it.is_certain).or_else(|| candidates.next_back()).map(|it| &it.cause)
    }
}

/// `None` if `record` spares the order. Otherwise whether it is certain to cancel it.
fn selects(record: &Record<'_>, order: &LiveOrder, names: &Names) -> Option<bool> {
    let is_firm = |id: u32| names.firm_code(FirmId(id)) == names.firm_of(order);
    if let Some(it) = record.body::<OperatorMassCancel>() {
        let is_selected = [0, order.key.session].contains(&it.session.to_native())
            && (it.firm == 0 || is_firm(it.firm.to_native()))
            && [0, order.instrument.0].contains(&it.instrument.to_native())
            && (it.side == 0 || (it.side == side::BUY) == (order.side == side::BUY));
        return is_selected.then_some(it.by_group == 0);
    }
    if let Some(it) = record.body::<SetEntryState>() {
        let is_selected = match it.scope {
            scope::SESSION => it.id == order.key.session,
            scope::FIRM => is_firm(it.id.to_native()),
            other => other == scope::VENUE,
        };
        return (is_selected && it.state == entry_state::KILLED).then_some(true);
    }
    if record.header().source.session.0 != order.key.session {
        return None;
    }
    let Some(it) = record.body::<MassCancel>() else {
        // Whether the end of a connection cancels depends on the session and on the order.
        return Some(false);
    };
    let is_selected = [String::new(), names.firm_of(order)].contains(&trimmed(&it.firm))
        && [String::new(), trimmed(&order.symbol)].contains(&trimmed(&it.symbol));
    // Its options select further, and a repeated request has no effect.
    is_selected.then_some(false)
}
