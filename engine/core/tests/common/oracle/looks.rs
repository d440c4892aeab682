//! The bounded search for a minimum quantity in the naive venue.

use super::*;

/// Orders which an aggressor meets together: all displayed ones at a price, all hidden ones, or a single pegged one.
struct Place {
    orders: Vec<Order>,
    is_shared: bool,
}

impl Oracle {
    /// Returns whether the search finds the minimum within `looks_max` places or, if single orders matter, orders.
    pub(super) fn finds(&self, order: &Order, collar: Option<u64>, minimum: u32) -> bool {
        if self.fault == Fault::LooksUnbounded {
            return true;
        }
        let id = order.terms.instrument;
        let looks = self.feature_for("looks_max", id) as usize;
        let places = self.places(order, collar);
        let mode = self.self_trade_mode(order);
        let shown = places.iter().take(looks).flat_map(|place| &place.orders);
        if mode == 0 && shown.map(Order::shown).sum::<u32>() >= minimum {
            return true;
        }
        let is_reserve = |o: &Order| o.terms.instrument == id && o.floor != 0 && !o.waits();
        (mode != 0 || self.orders.iter().any(is_reserve))
            && self.finds_by_order(order, &places, looks, minimum, false)
    }

    /// Returns whether an order is certain to reach its minimum within the work limit.
    pub(super) fn fits_work_limit(&self, order: &Order, collar: Option<u64>, minimum: u32) -> bool {
        let work_max = self.feature("work_max") as usize;
        let is_peg = |o: &Order| o.terms.instrument == order.terms.instrument && o.peg.is_some();
        let always_trades = self.self_trade_mode(order) == 0 && !self.orders.iter().any(is_peg);
        minimum == 0
            || self.fault == Fault::MinimumIgnoresWorkLimit
            || (always_trades && minimum as usize <= work_max)
            || self.finds_by_order(order, &self.places(order, collar), work_max, minimum, true)
    }

    /// What the order would meet, in this sequence.
    fn places(&self, order: &Order, collar: Option<u64>) -> Vec<Place> {
        let id = order.terms.instrument;
        let mut copy = Self {
            orders: self.orders.clone(),
            sessions: self.sessions.clone(),
            instruments: self.instruments.clone(),
            ..Self::new(self.fault)
        };
        copy.price_pegs(id);
        let (mut places, mut last) = (Vec::<Place>::new(), None);
        while let Some(at) = copy.best_against(order) {
            let mut met = copy.orders.remove(at);
            let price = met.price();
            let buy = is_buy(order.terms.side);
            if collar.is_some_and(|collar| if buy { price > collar } else { price < collar }) {
                break;
            }
            let is_own =
                self.self_trade_mode(order) != 0 && self.same_party(order.session, met.session);
            if met.peg.is_some() && !is_own && price > self.cap(&met, &[]) {
                met.open = 0;
            }
            let pegged = met.peg.map(|_| met.terms.order_reference);
            let place = Some((price, hidden(&met.terms), pegged));
            if place != last {
                places.push(Place {
                    orders: Vec::new(),
                    is_shared: self.is_shared(order) && !hidden(&met.terms),
                });
                last = place;
            }
            places.last_mut().unwrap().orders.push(met);
        }
        places
    }

    /// Each look at an order counts, also a second one to see what it displays next. `by_round`: this also holds
    /// where orders share a price.
    fn finds_by_order(
        &self,
        order: &Order,
        places: &[Place],
        mut looks: usize,
        minimum: u32,
        by_round: bool,
    ) -> bool {
        let mode = self.self_trade_mode(order);
        let is_own = |other: &Order| mode != 0 && self.same_party(order.session, other.session);
        let (mut open, mut found) = (order.open, 0);
        for place in places {
            if place.is_shared && by_round {
                self.look_at_rounds(place, (&mut open, &mut found, &mut looks));
            } else if place.is_shared {
                let seen = place.orders.len().min(looks);
                let own = place.orders[..seen].iter().any(is_own);
                looks -= seen;
                if own || seen < place.orders.len() {
                    return false;
                }
                let all: u32 = place.orders.iter().map(|other| other.open).sum();
                found += all.min(open);
                open -= all.min(open);
            } else {
                self.look_at_each(place, is_own, mode, (&mut open, &mut found, &mut looks));
            }
            if found >= minimum {
                return true;
            }
            if open == 0 || looks == 0 {
                return false;
            }
        }
        false
    }

    /// Counts the rounds for which there are enough looks at all orders of the place.
    fn look_at_rounds(
        &self,
        place: &Place,
        (open, found, looks): (&mut u32, &mut u32, &mut usize),
    ) {
        let mut rest: Vec<u32> = place.orders.iter().map(|other| other.open).collect();
        for round in 0.. {
            if *looks < rest.len() {
                *looks = 0;
                return;
            }
            *looks -= rest.len();
            let mut displayed = 0;
            for (other, rest) in place.orders.iter().zip(&mut rest) {
                displayed += self.next_display(other, round, rest);
            }
            *found += displayed.min(*open);
            *open -= displayed.min(*open);
            if displayed == 0 || *open == 0 {
                return;
            }
        }
    }

    /// Takes what an order displays in a round from the shares that it still has.
    fn next_display(&self, order: &Order, round: u64, rest: &mut u32) -> u32 {
        let shown = match round {
            0 => order.shown(),
            _ if order.floor == 0 => 0,
            _ => self.display_size(order, order.refreshed + round).min(*rest),
        };
        *rest -= shown;
        shown
    }

    fn look_at_each(
        &self,
        place: &Place,
        is_own: impl Fn(&Order) -> bool,
        mode: u8,
        (open, found, looks): (&mut u32, &mut u32, &mut usize),
    ) {
        // The shares that each order still has.
        let mut rest: Vec<u32> = place.orders.iter().map(|other| other.open).collect();
        for round in 0.. {
            let (before, mut any) = ((*open, *found), false);
            for (other, rest) in place.orders.iter().zip(&mut rest) {
                let shown = self.next_display(other, round, rest);
                any |= shown != 0;
                *looks -= 1;
                let met = shown.min(*open);
                match mode {
                    _ if !is_own(other) => {
                        *found += met;
                        *open -= met;
                    }
                    b'D' => *open -= met,
                    b'O' => {}
                    _ => *open = 0,
                }
                if *open == 0 || *looks == 0 {
                    return;
                }
            }
            // A pegged order has no reserve, and nobody looks for one.
            let is_pegged = place.orders[0].peg.is_some();
            if is_pegged || !any || before == (*open, *found) {
                return;
            }
        }
    }
}
