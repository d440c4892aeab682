//! Corrects the table when the stream has a gap or has lost messages, and says so to the client.
//!
//! **Invariant:** a fill that cannot be reported, or that was reported and is void, causes a News message.

use super::exec_id::{ExecId, ExecIdText};
use super::report;
use super::responses::Replacement;
use super::table::{Key, Status};
use super::{Continuity, Orders, Stream, tag};
use crate::Output;
use crate::values::ExecType;
use lockstep_record::{Quantity, SessionName};

impl Orders {
    /// The stream has moved to another trading session. Warns the client if that is on a new timeline, and it may have
    /// received void reports from another translator.
    pub(super) fn handle_next_session(&mut self, previous: [u8; 10], next: &Stream, out: &mut Output) {
        self.needs_restatement = true;
        let is_new_timeline = match (SessionName::parse(&previous), SessionName::parse(&next.session)) {
            (Some(old), Some(new)) => old.timeline != new.timeline,
            _ => false,
        };
        // A rewound state has reported the loss already. Any other state ends before the loss, but while it catches up,
        // the client may have seen more than the state has.
        let may_have_void_reports = is_new_timeline && self.is_catching_up && !self.is_rewound;
        if !may_have_void_reports {
            return;
        }
        let next_session = next.session.trim_ascii().escape_ascii();
        if next.continuity == Continuity::Resumed {
            let from = ExecIdText(ExecId::Stream(previous, self.next_message), out.partition);
            out.send_news(format_args!(
                "the venue has recovered from possible data loss. Reports from ExecID {from} on are void, up to the \
                 trading session {next_session}. So is a fill just before that ExecID that this FIX service has not \
                 sent with the same values"
            ));
        } else {
            out.send_news(format_args!(
                "the venue has recovered from possible data loss. The last reports before the trading session \
                 {next_session} may be void"
            ));
        }
    }

    /// The stream continues at `next`, and the messages before it cannot be read.
    pub(super) fn handle_gap(&mut self, next: ExecId, out: &mut Output) {
        self.needs_restatement = true;
        self.is_rewound = false;
        self.has_gap = true;
        self.handle_start_of_day();
        let next = ExecIdText(next, out.partition);
        out.send_news(format_args!("reports before ExecID {next} cannot be recovered, and may include fills"));
    }

    /// The stream cannot be read any further until a trading day opens.
    pub fn handle_postponed_stream(&mut self, out: &mut Output) {
        out.send_news(format_args!(
            "no trading day is open. Any further reports that you have missed follow the opening"
        ));
    }

    /// The venue has lost the messages of `session` from the number `first` on. Tells the client, and undoes their
    /// cancels, fills and replaces as far as they are still stored.
    pub(super) fn handle_data_loss(&mut self, session: [u8; 10], first: u64, out: &mut Output) {
        const TEXT: &str = "the venue has lost the trade in a recovery";
        self.needs_restatement = true;
        self.is_rewound = true;
        let from = ExecIdText(ExecId::Stream(session, first), out.partition);
        out.send_news(format_args!(
            "the venue has recovered from data loss. Reports of that trading session from ExecID {from} on are void, and \
             those just before it are in doubt. Trade cancels for the latest fills and the state of your orders follow"
        ));
        let is_void = |id: ExecId| matches!(id, ExecId::Stream(name, number) if name == session && number >= first);
        let mut canceled = Vec::new();
        for (key, order) in self.table.iter() {
            if let Some((cancel, _)) = &order.canceled
                && is_void(*cancel)
            {
                canceled.push(key);
            }
        }
        for key in canceled {
            self.table.revive(key);
        }
        while self.trades.back().is_some_and(|trade| is_void(trade.exec_id))
            && let Some(trade) = self.trades.pop_back()
        {
            let stamp = self.stamps.next_local(out);
            if self.table.get(trade.key).is_some() {
                let order = &mut self.table[trade.key];
                // A restatement by the venue may have lowered the executed quantity since the trade.
                order.executed = order.executed.saturating_sub(trade.quantity);
                order.notional = order.notional.map(|sum| sum - trade.price * i64::from(trade.quantity));
                self.table.revive(trade.key);
            }
            self.cancel_trade(&trade, stamp, TEXT, out);
        }
        while self.replacements.back().is_some_and(|it| is_void(it.exec_id))
            && let Some(replacement) = self.replacements.pop_back()
        {
            self.undo_replace(replacement);
        }
    }

    /// Restores the earlier UserRefNum at once, because the order may trade before the restatement.
    fn undo_replace(&mut self, replacement: Replacement) {
        let Replacement { key, id, user_ref, side, instructions, quantity, .. } = replacement;
        if self.table.get(key).is_none() {
            return;
        }
        self.table.rename(key, id);
        self.table.renumber(key, user_ref);
        let order = &mut self.table[key];
        order.side = side;
        order.instructions = instructions;
        order.quantity = quantity;
        self.table.revive(key);
    }

    /// Ends an order that the venue does not have, although its end was not in the stream.
    pub(super) fn abandon(&mut self, key: Key, out: &mut Output) {
        let stamp = self.stamps.next_local(out);
        let order = &mut self.table[key];
        order.open = Quantity::ZERO;
        order.status = Status::Canceled;
        if self.is_rewound {
            report::execution(out, order, ExecType::Canceled, stamp, |fields, _| {
                fields.bytes(tag::TEXT, "the venue has lost the order in a recovery");
            });
        } else {
            out.send_news(format_args!("the order {} has ended, and may have been filled", order.id.text));
            // A status request must not get a state that is only a guess.
            order.scale = None;
        }
        self.end(key, "the order has ended", out);
    }
}
