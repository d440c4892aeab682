//! Positions: set by the operator, corrected by trade breaks, and rolled over each day.

use crate::rules::outbox::Outbox;
use crate::state::machine::StateMachine;
use crate::state::risk::trade::Trade;
use crate::state::session::{owner_ref, owner_session};
use lockstep_record::command::{ArchivedBreakTrade, ArchivedSetPosition};
use lockstep_record::event::{Broken, Event, EventSink, Refusal};
use lockstep_record::{FirmId, MatchNumber, Record};

impl StateMachine {
    pub(crate) fn set_position<S: EventSink>(
        &mut self,
        _: &Record<'_>,
        body: &ArchivedSetPosition,
        _: &mut Outbox<'_, S>,
    ) -> Result<(), Refusal> {
        let firm = FirmId(body.firm.to_native());
        let instrument = self.locate(body.instrument.to_native());
        if !self.firms.is_defined(firm) || !self.instruments.is_defined(instrument) {
            return Err(Refusal::Undefined);
        }
        match self.risk.positions.claim(firm, instrument) {
            Some(position) => {
                position.carried = i128::from(body.position.to_native());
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
        if !matches!(body.reason, b'E' | b'C' | b'S' | b'X') {
            return Err(Refusal::Value);
        }
        let trade = *self
            .risk
            .trades
            .find(body.match_number.to_native(), self.last_match)?;
        self.risk.trades.keep(&Trade {
            quantity: 0,
            ..trade
        });
        let sides = [
            (trade.resting, trade.side.opposite()),
            (trade.aggressor, trade.side),
        ];
        for (side, traded) in sides {
            let position = self.risk.positions.find_mut(side.firm, trade.instrument);
            if let Some(position) = position.filter(|_| trade.counted) {
                position.broken(traded, trade.quantity);
            }
            let broken = Broken {
                user_ref: owner_ref(side.owner, side.number),
                match_number: MatchNumber(trade.match_number),
                reason: body.reason,
                client_order_id: side.client_order_id,
            };
            let session = owner_session(side.owner);
            out.deliver(&mut self.sessions, session, Event::Broken(&broken));
        }
        Ok(())
    }

    /// Rolls the risk state over to a new day: earlier trades become carried positions and can no
    /// longer be broken, and protections are reset.
    pub(crate) fn begin_risk_day(&mut self) {
        self.remove_retired();
        let risk = &mut self.risk;
        risk.trades.begin_day(self.last_match);
        risk.protections.reset_all();
        risk.positions.begin_day(|position| {
            position.carried != 0 || position.open_buy != 0 || position.open_sell != 0
        });
    }
}
