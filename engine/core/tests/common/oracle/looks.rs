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
            && self.finds_by_order(order, mode, &places, looks, minimum)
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

    /// Each look at an order counts, also a second one to see what it displays next.
    fn finds_by_order(
        &self,
        order: &Order,
        mode: u8,
        places: &[Place],
        mut looks: usize,
        minimum: u32,
    ) -> bool {
        let is_own = |other: &Order| mode != 0 && self.same_party(order.session, other.session);
        let (mut open, mut found) = (order.open, 0);
        for place in places {
            if place.is_shared {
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
                let shown = match round {
                    0 => other.shown(),
                    _ if other.floor == 0 => 0,
                    _ => self.display_size(other, other.refreshed + round).min(*rest),
                };
                *rest -= shown;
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
