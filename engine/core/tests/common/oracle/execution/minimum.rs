//! The oracle's limited scan for a minimum quantity.

use crate::oracle::*;

/// Orders that an aggressor matches as a unit: all displayed orders at a price, all hidden ones, or
/// a single pegged order.
pub(crate) struct Bucket {
    pub orders: Vec<Order>,
    pub is_shared: bool,
}

impl Oracle {
    /// Returns whether the scan finds the minimum within `looks_max` buckets or, if individual
    /// orders matter, orders.
    pub(crate) fn finds(&self, order: &Order, collar: Option<i64>, minimum: u32) -> bool {
        if self.fault == Fault::ScanUnlimited {
            return true;
        }
        let id = order.terms.instrument;
        let budget = self.feature_for("looks_max", id) as usize;
        let buckets = self.buckets(order, collar);
        let mode = self.self_trade_mode(order);
        let shown = buckets.iter().take(budget).flat_map(|bucket| &bucket.orders);
        if mode == 0 && shown.map(Order::shown).fold(0, u32::saturating_add) >= minimum {
            return true;
        }
        let is_reserve = |o: &Order| o.terms.instrument == id && o.floor != 0 && !o.waits();
        (mode != 0 || self.orders.iter().any(is_reserve))
            && self.finds_by_order(order, &buckets, budget, minimum, false)
    }

    /// Returns whether an order is certain to reach its minimum within the work limit.
    pub(crate) fn fits_work_limit(&self, order: &Order, collar: Option<i64>, minimum: u32) -> bool {
        let work_max = self.feature("work_max") as usize;
        let is_peg = |o: &Order| o.terms.instrument == order.terms.instrument && o.peg.is_some();
        let always_trades = self.self_trade_mode(order) == 0 && !self.orders.iter().any(is_peg);
        minimum == 0
            || self.fault == Fault::MinimumIgnoresWorkLimit
            || (always_trades && minimum as usize <= work_max)
            || self.finds_by_order(order, &self.buckets(order, collar), work_max, minimum, true)
    }

    /// The buckets that the order would match, in priority order.
    pub(crate) fn buckets(&self, order: &Order, collar: Option<i64>) -> Vec<Bucket> {
        let id = order.terms.instrument;
        let mut copy = Self {
            orders: self.orders.clone(),
            sessions: self.sessions.clone(),
            instruments: self.instruments.clone(),
            ..Self::new(self.fault)
        };
        copy.price_pegs(id);
        let mut buckets = Vec::<Bucket>::new();
        let mut last = None;
        while let Some(at) = copy.best_against(order) {
            let mut contra = copy.orders.remove(at);
            let price = contra.price();
            let buy = is_buy(order.terms.side);
            if collar.is_some_and(|collar| if buy { price > collar } else { price < collar }) {
                break;
            }
            let is_own = self.self_trade_mode(order) != 0 && self.same_party(order, &contra);
            if contra.peg.is_some() && !is_own && price.unsigned_abs() > self.cap(&contra, &[]) {
                contra.open = 0;
            }
            let pegged = contra.peg.map(|_| contra.terms.order_reference);
            let bucket = Some((price, hidden(&contra.terms), pegged));
            if bucket != last {
                buckets.push(Bucket { orders: Vec::new(), is_shared: self.is_shared(order) && !hidden(&contra.terms) });
                last = bucket;
            }
            buckets.last_mut().unwrap().orders.push(contra);
        }
        buckets
    }

    /// Each visit of an order counts, including repeated visits for its refreshes. `by_round`: this
    /// also applies to prices with an allocation rule.
    fn finds_by_order(
        &self,
        order: &Order,
        buckets: &[Bucket],
        mut budget: usize,
        minimum: u32,
        by_round: bool,
    ) -> bool {
        let mode = self.self_trade_mode(order);
        let is_own = |other: &Order| mode != 0 && self.same_party(order, other);
        let mut open = order.open;
        let mut found = 0;
        for bucket in buckets {
            if self.has_0_5() && (by_round || !bucket.is_shared) {
                let wanted = minimum - found;
                let Some(traded) = self.scan_once(order, bucket, wanted, &mut open, &mut budget, by_round) else {
                    return false;
                };
                found += traded;
            } else if bucket.is_shared && by_round {
                self.scan_rounds(bucket, &mut open, &mut found, &mut budget);
            } else if bucket.is_shared {
                let seen = bucket.orders.len().min(budget);
                let own = bucket.orders[..seen].iter().any(is_own);
                budget -= seen;
                if own || seen < bucket.orders.len() {
                    return false;
                }
                let all = bucket.orders.iter().map(|other| other.open).fold(0, u32::saturating_add);
                found += all.min(open);
                open -= all.min(open);
            } else {
                self.scan_orders(bucket, is_own, mode, &mut open, &mut found, &mut budget);
            }
            if found >= minimum {
                return true;
            }
            if open == 0 || budget == 0 {
                return false;
            }
        }
        false
    }

    /// The quantity that a bucket gives, with one visit to each order. `None` if the budget ends before that is known.
    /// With `counts_slices`, the reserves also cost as many visits as they could take executions.
    fn scan_once(
        &self,
        order: &Order,
        bucket: &Bucket,
        wanted: u32,
        open: &mut u32,
        budget: &mut usize,
        counts_slices: bool,
    ) -> Option<u32> {
        let mode = self.self_trade_mode(order);
        let is_own = |other: &Order| mode != 0 && self.same_party(order, other);
        let mut traded = 0;
        for other in &bucket.orders {
            if !bucket.is_shared && (traded >= wanted || *open == 0) {
                return Some(traded);
            }
            *budget = budget.checked_sub(1)?;
            match mode {
                _ if !is_own(other) => {
                    traded += other.shown().min(*open);
                    *open -= other.shown().min(*open);
                }
                b'D' => *open -= other.open.min(*open),
                b'O' => {}
                _ => *open = 0,
            }
        }
        let icebergs = bucket.orders.iter().filter(|other| !is_own(other) && other.open > other.shown());
        let (reserves, slices): (Vec<u32>, Vec<u32>) =
            icebergs.map(|other| (other.open - other.shown(), other.floor - other.random)).unzip();
        let more = reserves.iter().copied().fold(0, u32::saturating_add).min(*open).min(wanted.saturating_sub(traded));
        if counts_slices && more != 0 {
            let all: usize =
                reserves.iter().zip(&slices).map(|(reserve, slice)| reserve.div_ceil(*slice) as usize).sum();
            let needed = more.div_ceil(*slices.iter().min().unwrap()) as usize + slices.len();
            *budget = budget.checked_sub(all.min(needed))?;
        }
        *open -= more;
        Some(traded + more)
    }

    /// Counts the rounds for which the scan budget covers all orders of the bucket.
    fn scan_rounds(&self, bucket: &Bucket, open: &mut u32, found: &mut u32, budget: &mut usize) {
        let mut rest: Vec<u32> = bucket.orders.iter().map(|other| other.open).collect();
        for round in 0.. {
            if *budget < rest.len() {
                *budget = 0;
                return;
            }
            *budget -= rest.len();
            let mut displayed = 0;
            for (other, rest) in bucket.orders.iter().zip(&mut rest) {
                displayed += self.next_display(other, round, rest);
            }
            *found += displayed.min(*open);
            *open -= displayed.min(*open);
            if displayed == 0 || *open == 0 {
                return;
            }
        }
    }

    /// Subtracts an order's displayed quantity in a round from its remaining quantity.
    fn next_display(&self, order: &Order, round: u64, rest: &mut u32) -> u32 {
        let shown = match round {
            0 => order.shown(),
            _ if order.floor == 0 => 0,
            _ => self.display_size(order, order.refreshed + round).min(*rest),
        };
        *rest -= shown;
        shown
    }

    fn scan_orders(
        &self,
        bucket: &Bucket,
        is_own: impl Fn(&Order) -> bool,
        mode: u8,
        open: &mut u32,
        found: &mut u32,
        budget: &mut usize,
    ) {
        // The remaining quantity of each order.
        let mut rest: Vec<u32> = bucket.orders.iter().map(|other| other.open).collect();
        for round in 0.. {
            let before = (*open, *found);
            let mut any = false;
            for (other, rest) in bucket.orders.iter().zip(&mut rest) {
                let shown = self.next_display(other, round, rest);
                any |= shown != 0;
                *budget -= 1;
                let contra = shown.min(*open);
                match mode {
                    _ if !is_own(other) => {
                        *found += contra;
                        *open -= contra;
                    }
                    b'D' => *open -= contra,
                    b'O' => {}
                    _ => *open = 0,
                }
                if *open == 0 || *budget == 0 {
                    return;
                }
            }
            // A pegged order has no reserve, so it is not revisited.
            let is_pegged = bucket.orders[0].peg.is_some();
            if is_pegged || !any || before == (*open, *found) {
                return;
            }
        }
    }
}
