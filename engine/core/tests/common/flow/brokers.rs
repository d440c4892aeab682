//! The random flow with broker sessions. Sessions 1 and 3 begin as brokers, and session 2 is like an API key of BEST.

use super::Step;
use crate::funded::deposit;
use crate::oracle::Oracle;
use crate::pair::Pair;
use crate::*;

impl Pair {
    /// Adds CORP, which has no session, and makes the brokers. The deposits are refused in a venue without funds.
    pub fn add_brokers(&mut self, step: &Step) -> Result<(), String> {
        let mut commands = vec![
            // It is refused, because it precedes the feature.
            define_broker(1),
            activate("corrections_0_3", 1),
            activate("corrections_0_4", 1),
            define_firm(3, b"CORP"),
            operator(deposit(3, 1, "BTC", Amount(500 * Amount::ONE.0)).body()),
            operator(deposit(3, 2, "USD", Amount(5_000 * Amount::ONE.0)).body()),
            set_reference(1, 101_700),
            set_reference(2, 5_085),
            step.with_party(define_broker(1)),
            step.with_party(define_session(2, 2, &USERS[1])),
            define_broker(3),
        ];
        commands.extend((1..).zip(&USERS).map(|(session, user)| login(session, user, 0)));
        commands.iter().try_for_each(|command| self.send(command))
    }
}

impl Step {
    /// Adapts the command of another flow to the brokers, or replaces it with one about them.
    pub fn for_brokers(&self, usual: Command, oracle: &Oracle) -> Command {
        let session = u32::from(self.session) + 1;
        let epoch = oracle.epoch(session);
        let firm = 1 + u32::from(self.price % 3);
        let mut command = match self.variation_value % 397 {
            0 => return self.with_party(define_broker(session)),
            1 => return define_session(session, 1, &USERS[usize::from(self.session)]),
            2 => return set_entry_state(b'F', firm, b'K'),
            3..=14 => return set_entry_state(b'F', firm, b'E'),
            15 => return define_firm(3, if self.side < 2 { b"CITY" } else { b"CORP" }),
            16 => return set_firm_defaults([0, 6][usize::from(self.side % 2)], b"\0\0O"[usize::from(self.price % 3)]),
            17 => return revert("corrections_0_4"),
            18..=29 => query_open_orders(session, epoch),
            30..=33 => {
                let user_ref_num = oracle.last_number(session, 0).wrapping_add(1);
                command(session, epoch, MassCancel { user_ref_num, firm: self.customer(), symbol: [b' '; 8] })
            }
            _ => usual,
        };
        let takes_firm =
            matches!(command.request, Request::EnterOrder(_) | Request::ReplaceOrder(_) | Request::AccountQuery(_));
        let has_firm = command.parts.iter().any(|part| part.0 == PartTag::FIRM.0);
        if takes_firm && !has_firm && oracle.is_broker(session) && !self.variation_value.is_multiple_of(13) {
            command = command.option(PartTag::FIRM, self.customer());
        }
        command
    }

    fn customer(&self) -> [u8; 4] {
        match self.variation_value % 31 {
            0 => *b"    ",
            1 => *b"CITY",
            2 => *b"acme",
            draw => [*b"ACME", *b"BEST", *b"CORP"][draw as usize % 3],
        }
    }

    /// Gives most definitions a self-trade mode, and all of them the same group.
    fn with_party(&self, definition: Command) -> Command {
        let definition = definition.option(PartTag::SELF_TRADE_GROUP, 7u32.to_le_bytes());
        match b"NOBDD".get(usize::from(self.side)) {
            Some(mode) => definition.option(PartTag::SELF_TRADE_MODE, [*mode]),
            None => definition,
        }
    }
}
