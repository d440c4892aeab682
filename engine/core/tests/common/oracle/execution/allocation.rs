//! The oracle's allocation rules other than price-time priority.

use crate::oracle::*;

/// Returns the rule's letter, the minimum allocation and the top order's percentage; `None` if the
/// definition is invalid.
pub(crate) fn allocation(parts: &[(u16, Policy, Vec<u8>)]) -> Option<(u8, u32, u32)> {
    let value = |tag: u16| parts.iter().find(|part| part.0 == tag).map(|part| &part.2[..]);
    let integer = |tag: u16| match value(tag) {
        None => Some(0),
        Some(bytes) => Some(u32::from_le_bytes(bytes.try_into().ok()?)),
    };
    let letter = match value(260) {
        None => b'F',
        Some([letter]) => *letter,
        Some(_) => return None,
    };
    let minimum = integer(261)?;
    let percent = integer(262)?;
    let right = match letter {
        b'F' => minimum == 0 && percent == 0,
        b'P' => percent == 0,
        b'T' => minimum == 0 && (1..=100).contains(&percent),
        _ => false,
    };
    right.then_some((letter, minimum, percent))
}

impl Oracle {
    pub(crate) fn is_shared(&self, order: &Order) -> bool {
        self.instruments[&order.terms.instrument].allocation.0 != b'F'
    }

    /// Returns the references of the displayed orders at the same price and side as the given
    /// order, oldest first.
    fn at_price_of(&self, at: usize) -> Vec<u64> {
        let one = &self.orders[at].terms;
        let together = |order: &&Order| {
            order.terms.instrument == one.instrument
                && is_buy(order.terms.side) == is_buy(one.side)
                && order.terms.price == one.price
                && !hidden(&order.terms)
                && !order.waits()
                && order.only == Only::Any
        };
        let orders = self.orders.iter().filter(together);
        orders.map(|order| order.terms.order_reference).collect()
    }

    pub(crate) fn at(&self, reference: u64) -> usize {
        let of = |order: &Order| order.terms.order_reference == reference;
        self.orders.iter().position(of).unwrap()
    }

    /// Executes one allocation round at a price.
    pub(super) fn take_round(&mut self, order: &mut Order, at: usize, mode: u8) {
        let level = self.at_price_of(at);
        let shown: Vec<u32> = level.iter().map(|reference| self.orders[self.at(*reference)].shown()).collect();
        let total = shown.iter().copied().fold(0, u32::saturating_add);
        let covers_all = order.open >= total;
        let allocated = if covers_all {
            shown
        } else {
            self.rounds += usize::from(shown.len() > 1);
            self.allocate(order, &shown)
        };
        for (reference, quantity) in level.iter().zip(allocated) {
            let at = self.at(*reference);
            let own = self.same_party(order, &self.orders[at]);
            if quantity == 0 || order.open == 0 || self.executions_left == 0 {
                continue;
            }
            self.count_execution();
            if mode == 0 || !own || self.fault == Fault::OwnPartyTrades {
                // A decrement may have taken more than its order displayed.
                self.fill_quantity(order, at, quantity.min(order.open));
            } else if covers_all {
                self.prevent(order, at, mode);
            } else {
                self.prevent_quantity(order, at, quantity, mode);
            }
        }
    }

    /// Returns each order's allocation when the incoming quantity is less than the displayed
    /// quantity.
    fn allocate(&self, order: &Order, shown: &[u32]) -> Vec<u32> {
        let instrument = &self.instruments[&order.terms.instrument];
        let (letter, minimum, percent) = instrument.allocation;
        let lot = match self.fault {
            Fault::AllocationNotInLots => 1,
            _ => u64::from(instrument.lot_size),
        };
        let wanted = u64::from(order.open);
        let total: u64 = shown.iter().map(|shown| u64::from(*shown)).sum();
        let mut allocated = vec![0; shown.len()];
        if letter == b'P' {
            for (allocated, shown) in allocated.iter_mut().zip(shown) {
                let share = u64::from(*shown) * wanted / total / lot * lot;
                let enough = share >= u64::from(minimum);
                if enough || self.fault == Fault::MinimumAllocationIgnored {
                    *allocated = share as u32;
                }
            }
        } else if self.fault != Fault::NoTopShare {
            let exact = wanted * u64::from(percent);
            let lots =
                if self.fault == Fault::TopShareRoundedDown { exact / (100 * lot) } else { exact.div_ceil(100 * lot) };
            allocated[0] = (lots * lot).min(wanted).min(u64::from(shown[0])) as u32;
        }
        let sharing = allocated.iter().filter(|allocated| **allocated != 0).count();
        if sharing as u64 > self.executions_left {
            return allocated;
        }
        let mut rest = order.open - allocated.iter().sum::<u32>();
        let mut turns: Vec<usize> = (0..shown.len()).collect();
        if letter == b'T' {
            turns.rotate_left(1); // the first order is the last one in the next round
        }
        if self.fault == Fault::RemainderToLast {
            turns.reverse();
        }
        for turn in turns {
            let more = rest.min(shown[turn] - allocated[turn]);
            allocated[turn] += more;
            rest -= more;
        }
        allocated
    }
}
