//! Checks of positions and of the totals that count against limits.

use crate::state::machine::StateMachine;
use crate::state::risk::conversion::NO_TOTALS;
use crate::state::risk::{Exposure, notional};
use crate::table::NONE;
use crate::view::invariants::{Check, state};
use alloc::collections::BTreeMap;
use lockstep_record::{FirmId, Locate};

impl StateMachine {
    /// Compares the totals for limits with the live orders.
    pub(crate) fn check_risk(&self) -> Check {
        if !self.risk.protections.pending.is_empty() {
            return Err(state("a tripped protection has not cancelled its orders"));
        }
        self.check_directory()?;
        if !self.risk.is_tracking() {
            return Ok(());
        }
        let mut firms = alloc::vec![(Exposure::default(), NO_TOTALS); self.bounds.firms_max as usize + 1];
        let conversion = &self.risk.conversion;
        let mut open: BTreeMap<(u32, u32), [u64; 2]> = BTreeMap::new();
        for id in self.sessions.defined() {
            let mut own = (Exposure::default(), NO_TOTALS);
            let mut slot = self.sessions.get(id).first_order;
            while slot != NONE {
                let order = self.order_risk(slot);
                let quantity = self.open_of(slot);
                let units = conversion.units(order.instrument);
                let notional = notional(order.price, quantity);
                for (sum, totals) in [&mut own, &mut firms[order.firm.0 as usize]] {
                    sum.open_orders += 1;
                    if units.is_plain() {
                        sum.open_notional += notional;
                    } else {
                        units.update([totals], notional, |total, amount| total + amount);
                    }
                }
                let pair = open.entry((order.firm.0, order.instrument.0)).or_default();
                pair[order.side as usize] += u64::from(quantity);
                slot = self.details[slot as usize].next;
            }
            if (self.risk.session(id).exposure, *conversion.of_session(id)) != own {
                return Err(state("a session's exposure does not match its live orders"));
            }
        }
        for (id, _) in self.firms.defined() {
            if (self.risk.firm(id).usage.exposure, *conversion.of_firm(id)) != firms[id.0 as usize] {
                return Err(state("a firm's exposure does not match its live orders"));
            }
        }
        if self.risk.positions.are_kept() {
            self.check_positions(&open)?;
        }
        Ok(())
    }

    fn check_positions(&self, open: &BTreeMap<(u32, u32), [u64; 2]>) -> Check {
        let positions = &self.risk.positions;
        if positions.iter().count() != positions.live() as usize || positions.live() > self.risk.bounds.positions_max {
            return Err(state("the position count is wrong or above positions_max"));
        }
        let mut counts = alloc::vec![0; self.instruments.id_end() as usize];
        for position in positions.iter() {
            counts[position.instrument as usize] += 1;
            let pair = (position.firm, position.instrument);
            if positions.purge_from.is_none() && !self.instruments.is_defined(Locate(pair.1)) {
                return Err(state("a position has an undefined instrument"));
            }
            let counted = [position.open_buy, position.open_sell];
            if open.get(&pair).copied().unwrap_or_default() != counted {
                return Err(state("a position's open quantity does not match its orders"));
            }
        }
        if (0..).zip(counts).any(|(locate, count)| positions.count_in(Locate(locate)) != count) {
            return Err(state("an instrument's position count is wrong"));
        }
        let there = |pair: &(u32, u32)| {
            let firm = FirmId(pair.0);
            let instrument = Locate(pair.1);
            positions.find(firm, instrument).is_some()
        };
        if !open.keys().all(there) {
            return Err(state("a live order's firm has no position"));
        }
        Ok(())
    }
}
