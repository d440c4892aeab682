//! The oracle's user reference numbers and account queries.

use crate::oracle::*;

const LAP: u64 = 1 << 32;

impl Oracle {
    pub fn never_closes(&self) -> bool {
        self.never_closes
    }

    pub(crate) fn key(&self, session: u32, channel: u8) -> (u32, u8) {
        let is_shared = self.fault == Fault::ChannelsShareNumbers;
        (session, if is_shared { 0 } else { channel })
    }

    /// The last number of a channel, plus 2^32 for each wrap.
    pub(crate) fn last(&self, session: u32, channel: u8) -> u64 {
        let last = self.numbers.get(&self.key(session, channel));
        last.copied().unwrap_or(0)
    }

    /// What `last` becomes if the number is new.
    fn unwrapped(&self, session: u32, channel: u8, number: u32) -> Option<u64> {
        let last = self.last(session, channel);
        let number = u64::from(number);
        if last < LAP && number > last {
            return Some(number);
        }
        let may_wrap = number != 0 && (last >= LAP || self.never_closes);
        let laps = [last / LAP, last / LAP + 1].map(|lap| lap * LAP + number);
        let ahead = last + 1..last + LAP / 2;
        laps.into_iter().find(|it| may_wrap && ahead.contains(it))
    }

    pub fn is_new(&self, session: u32, channel: u8, number: u32) -> bool {
        self.unwrapped(session, channel, number).is_some()
    }

    pub(crate) fn consume_number(&mut self, session: u32, channel: u8, number: u32) -> bool {
        let new = self.unwrapped(session, channel, number);
        self.numbers.extend(new.map(|new| (self.key(session, channel), new)));
        new.is_some()
    }

    pub(super) fn is_in_use(&self, session: u32, user_ref: UserRef) -> bool {
        self.find(session, user_ref.index, user_ref.number).is_some()
    }

    pub(crate) fn query(&mut self, session: u32, options: &Read) {
        let index = options.channel();
        let last = self.last(session, index) as u32;
        let candidates = (0..30).map(|shift| last.wrapping_add(1 << shift));
        let number = candidates
            .filter(|number| self.is_new(session, index, *number))
            .find(|number| self.find(session, index, *number).is_none());
        let number = match self.fault {
            Fault::QueryReturnsLastNumber => last,
            _ => number.unwrap_or(0),
        };
        let next = UserRef { number, index };
        let is_in_debt = self.balances_paid_at.get(&session).is_some_and(|at| *at > self.now + 1_000_000_000);
        let is_broker = self.is_broker(session);
        let firm = options.values.get(&2).filter(|_| is_broker).and_then(|code| self.firm_named(session, code));
        let customer = firm.map(|firm| self.firms[&firm]);
        let withheld = match is_broker {
            _ if !options.asks_for_balances => None,
            true => firm.is_none().then_some(WithheldBalances::UnknownFirm),
            false => is_in_debt.then_some(WithheldBalances::Limited),
        };
        let response = |restatement| {
            Message::AccountQueryResponse(AccountQueryResponse {
                next,
                restatement,
                cancel_only_until: None,
                withheld_balances: withheld,
                customer,
            })
        };
        if options.asks_for_balances && withheld.is_none() {
            self.report_balances(session, options);
        }
        if !options.asks_for_open_orders {
            return self.emit(session, response(None));
        }
        if is_broker && options.names_firm && firm.is_none() {
            return self.emit(session, response(Some(RestatementMark::UnknownFirm)));
        }
        let has_budget = firm.is_none() || self.fault == Fault::CustomersShareQueryBudget;
        if has_budget && self.now < self.restate_from.get(&session).copied().unwrap_or(0) {
            return self.emit(session, response(Some(RestatementMark::Limited)));
        }
        let mut open = self.orders.clone();
        open.retain(|order| order.session == session);
        open.retain(|order| firm.is_none_or(|firm| firm == order.firm) || self.fault == Fault::AllCustomersListed);
        open.sort_by_key(|order| order.terms.order_reference);
        if has_budget {
            self.restate_from.insert(session, self.now + 100_000 * open.len() as u64);
        }
        self.emit(session, response(Some(RestatementMark::Begin)));
        for order in open {
            let mut terms = order.terms.clone();
            let (options, _) = self.inherit(&order, &BTreeMap::new(), terms.time_in_force, terms.display);
            (terms.quantity, terms.options) = (order.open, options.into_iter().collect());
            // A market order that waits for an auction does not keep the value that it was entered with.
            if order.stop.is_none() && order.peg.is_none() {
                terms.price = self.instruments[&terms.instrument].reported(order.price());
            }
            self.emit(session, Message::OpenOrder(order.executed, terms));
        }
        self.emit(session, response(Some(RestatementMark::End)));
    }
}
