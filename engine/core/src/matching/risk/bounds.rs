//! Sets the capacity for positions, trades, protections and assets, and starts tracking live orders against
//! risk limits.

use crate::error::ApplyError;
use crate::matching::definition::staging::Pending;
use crate::state::bounds::Bounds;
use crate::state::machine::StateMachine;
use crate::state::risk::RiskBounds;
use crate::table::{NONE, Progress};
use alloc::vec::Vec;
use lockstep_record::command::ArchivedSetRiskBounds;
use lockstep_record::event::Refusal;
use lockstep_record::{PartTag, Record, SessionId};

impl StateMachine {
    /// Sets the capacities. Unlike most operator records, this one stops the node if it exceeds the
    /// node's capacity.
    pub(crate) fn set_risk_bounds(
        &mut self,
        record: &Record<'_>,
        body: &ArchivedSetRiskBounds,
        progress: Progress<'_>,
    ) -> Result<Result<(), Refusal>, ApplyError> {
        let bounds = match self.check_risk_bounds(record, body, &self.nothing_pending()) {
            Ok(bounds) => bounds,
            Err(refusal) => return Ok(Err(refusal)),
        };
        self.check_capacity(&self.bounds, &bounds)?;
        Ok(self.grow_risk(&bounds, progress))
    }

    /// Fails if this node cannot hold the tables for these limits.
    pub(crate) fn check_capacity(&self, bounds: &Bounds, risk: &RiskBounds) -> Result<(), ApplyError> {
        let sequence = self.applied.sequence;
        let checked = self.capacity.check(bounds, risk);
        checked.map_err(|source| ApplyError::BoundsExceedNode { sequence, source })
    }

    /// Returns the limits that a record sets.
    pub(crate) fn check_risk_bounds(
        &self,
        record: &Record<'_>,
        body: &ArchivedSetRiskBounds,
        pending: &Pending,
    ) -> Result<RiskBounds, Refusal> {
        // With the policy `Ignore`, the part reaches this rule even without the feature.
        let assets_max = match record.parts().find(PartTag::ASSETS_MAX) {
            Some(part) if self.features.has_assets_max() => part.u32().ok_or(Refusal::Value)?,
            _ => pending.risk_bounds.assets_max,
        };
        let bounds = RiskBounds {
            positions_max: body.positions_max.to_native(),
            trades_max: body.trades_max.to_native(),
            protections_max: body.protections_max.to_native(),
            assets_max,
        };
        if !bounds.may_follow(&pending.risk_bounds) {
            return Err(Refusal::BoundLowered);
        }
        let begins_positions = pending.risk_bounds.positions_max == 0 && bounds.positions_max != 0;
        let may_overflow = begins_positions && self.open_order_count() > bounds.positions_max;
        if may_overflow && self.positions_of_live_orders() > bounds.positions_max as usize {
            return Err(Refusal::PositionCapacity);
        }
        Ok(bounds)
    }

    /// The number of pairs of firm and instrument that have a live order.
    fn positions_of_live_orders(&self) -> usize {
        let mut pairs = Vec::with_capacity(self.open_order_count() as usize);
        for slot in self.pool.live_slots(&mut || ()) {
            // Both ids fit in 16 bits.
            pairs.push(self.details[slot as usize].firm().0 << 16 | self.pool.order(slot).instrument().0);
        }
        pairs.sort_unstable();
        pairs.dedup();
        pairs.len()
    }

    /// Allocates the tables, and creates positions for the firms that have live orders. Refused if
    /// those exceed `positions_max`.
    fn grow_risk(&mut self, bounds: &RiskBounds, progress: Progress<'_>) -> Result<(), Refusal> {
        if bounds.positions_max != 0 {
            let began = !self.risk.positions.are_kept();
            self.risk.positions.grow(bounds.positions_max, progress);
            if began && !self.live_orders_have_positions(progress) {
                self.risk.positions.clear();
                return Err(Refusal::PositionCapacity);
            }
            if began {
                self.track(progress);
            }
        }
        self.risk.trades.grow(bounds.trades_max, progress);
        self.risk.protections.grow(bounds.protections_max, progress);
        self.risk.grow_assets(bounds.assets_max, progress);
        self.risk.bounds = *bounds;
        Ok(())
    }

    fn live_orders_have_positions(&mut self, progress: Progress<'_>) -> bool {
        for id in (1..self.sessions.id_end()).map(SessionId) {
            let mut slot = self.sessions.get(id).first_order;
            while slot != NONE {
                let order = self.order_risk(slot);
                let position = self.risk.positions.claim(order.firm, order.instrument);
                if position.is_none() {
                    return false;
                }
                progress();
                slot = self.details[slot as usize].next;
            }
        }
        true
    }

    /// Starts tracking the risk totals, unless they are tracked already.
    pub(crate) fn ensure_tracking(&mut self, progress: Progress<'_>) {
        if !self.risk.is_tracking() {
            self.track(progress);
        }
    }

    /// Tracks the risk totals from now on, and counts the existing orders again.
    pub(crate) fn track(&mut self, progress: Progress<'_>) {
        self.risk.restart_tracking();
        for id in (1..self.sessions.id_end()).map(SessionId) {
            let mut slot = self.sessions.get(id).first_order;
            while slot != NONE {
                self.risk.reserve(self.tracked(slot), self.open_of(slot));
                progress();
                slot = self.details[slot as usize].next;
            }
        }
    }
}
