//! Positions: set by the operator, corrected by trade breaks, and rolled over each day.

use crate::matching::reports::outbox::Outbox;
use crate::state::machine::StateMachine;
use crate::state::risk::trade::Trade;
use crate::state::sessions::session::{owner_ref, owner_session};
use crate::table::PREFETCH_DISTANCE;
use lockstep_record::command::{ArchivedBreakTrade, ArchivedSetPosition};
use lockstep_record::event::{BookEvent, Broken, Event, EventSink, Refusal};
use lockstep_record::ouch::broken;
use lockstep_record::{FirmId, InstrumentId, Locate, MatchNumber, Quantity, Record};

/// Slots of the position table that one batch purges: 128 KiB of memory.
pub(crate) const PURGE_SLICE: usize = 2_048;

impl StateMachine {
    pub(crate) fn set_position<S: EventSink>(
        &mut self,
        _: &Record<'_>,
        body: &ArchivedSetPosition,
        out: &mut Outbox<'_, S>,
    ) -> Result<(), Refusal> {
        let firm = FirmId(body.firm.to_native());
        let instrument = self.locate(body.instrument.to_native());
        if !self.firms.is_defined(firm) || !self.instruments.is_defined(instrument) {
            return Err(Refusal::Undefined);
        }
        match self.risk.positions.claim_today(firm, instrument) {
            Some(position) => {
                position.carried = i128::from(body.position.to_native());
                self.directory.set_used(instrument, true);
                self.report_settlement(instrument, out);
                Ok(())
            }
            None => Err(Refusal::PositionCapacity),
        }
    }

    pub(crate) fn break_trade<S: EventSink>(
        &mut self,
        _: &Record<'_>,
        body: &ArchivedBreakTrade,
        out: &mut Outbox<'_, S>,
    ) -> Result<(), Refusal> {
        if !self.day.open {
            return Err(Refusal::NoDay);
        }
        if !matches!(body.reason, broken::ERRONEOUS | broken::CONSENT | broken::SUPERVISORY | broken::EXTERNAL) {
            return Err(Refusal::Value);
        }
        let trade = *self.risk.breakable(body.match_number.to_native(), self.last.match_number)?;
        let sides = [(trade.resting, trade.side.opposite()), (trade.aggressor, trade.side)];
        // A position that was flat at the roll may have been purged.
        let firms = [trade.resting.firm, trade.aggressor.firm];
        if trade.counted && !self.risk.positions.has_capacity_for(firms, trade.instrument) {
            return Err(Refusal::PositionCapacity);
        }
        self.risk.trades.keep(&Trade { quantity: Quantity::ZERO, ..trade });
        let is_today = trade.match_number >= self.risk.trades.today;
        for (side, traded) in sides {
            if trade.counted
                && let Some(position) = self.risk.positions.claim_today(side.firm, trade.instrument)
            {
                if is_today {
                    position.broken(traded, trade.quantity);
                } else {
                    position.broken_earlier(traded, trade.quantity);
                }
            }
            let broken = Broken {
                user_ref: owner_ref(side.owner, side.number),
                match_number: MatchNumber(trade.match_number),
                reason: body.reason,
                client_order_id: side.client_order_id,
                instrument: self.instruments.id(trade.instrument),
                firm: side.firm,
                side: traded,
                quantity: trade.quantity,
            };
            let session = owner_session(side.owner);
            out.deliver(&mut self.sessions, session, Event::Broken(&broken));
        }
        let match_number = MatchNumber(trade.match_number);
        out.book(trade.instrument, || BookEvent::Broken(match_number));
        if self.features.restores_last_price() {
            self.restore_last_price(&trade, out);
        }
        self.report_settlement(trade.instrument, out);
        Ok(())
    }

    /// Begins the day of the risk state, after retired instruments were removed: earlier trades become carried
    /// positions. After a roll, later batches finish the purge of positions.
    pub(crate) fn begin_risk_day(&mut self) {
        let is_roll = self.day.has_rolled;
        let instruments = &self.instruments;
        let locates = (1..instruments.id_end()).map(Locate);
        let free = locates.filter(|locate| instruments.id(*locate) == InstrumentId(0));
        self.risk.trades.begin_day(self.last.match_number, is_roll, free);
        self.risk.positions.begin_day();
        self.purge_positions(if is_roll { PURGE_SLICE } else { usize::MAX });
    }

    /// Returns whether positions that are no longer needed are being removed.
    #[inline(always)]
    pub(crate) fn is_purging_positions(&self) -> bool {
        self.risk.positions.purge_from.is_some()
    }

    /// Continues the purge, if one is in progress, over this many slots of the table.
    #[cold]
    pub(crate) fn purge_positions(&mut self, slots: usize) {
        let is_defined = |locate| self.instruments.is_defined(locate);
        self.risk.positions.purge(slots, is_defined);
    }

    /// Removes the positions that a deleted instrument left at a free locate, and that the purge has not reached yet.
    /// The cost is one lookup for each firm up to the last one with such a position.
    pub(crate) fn purge_positions_at(&mut self, locate: Locate) {
        if self.risk.positions.count_in(locate) == 0 {
            return;
        }
        for (firm, _) in self.firms.defined() {
            self.risk.positions.warm(FirmId(firm.0 + PREFETCH_DISTANCE), locate);
            self.risk.positions.remove(firm, locate);
            if self.risk.positions.count_in(locate) == 0 {
                break;
            }
        }
    }
}
