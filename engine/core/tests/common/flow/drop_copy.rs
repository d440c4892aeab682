//! Drop copy sessions: their definitions, and random commands about them.

use super::Step;
use crate::*;

/// Defines the drop copy session whose user is `D` and its id. `scope` is its letter; the first firm is its own.
pub fn define_drop_copy(session: u32, scope: u8, firms: &[u32]) -> Command {
    let define = define_session(session, firms[0], &drop_copy_user(session));
    let permit = |it: Command, firm: &u32| it.option(PartTag::PERMITTED_FIRM, firm.to_le_bytes());
    let define = firms[1..].iter().fold(define, permit);
    define.option(PartTag::DROP_COPY, [scope])
}

pub fn drop_copy_user(session: u32) -> [u8; 6] {
    let user = format!("D{session:<5}");
    user.as_bytes().try_into().unwrap()
}

impl Step {
    /// A command about one of the drop copy sessions 5 to 7, or about the names in their reports. Some are refused.
    pub fn drop_copy_command(&self) -> Command {
        let session = 5 + u32::from(self.session);
        let own = 1 + session % 2;
        let other = 2 - session % 2;
        let scope = b"FFFFVOOX"[usize::from(self.side)];
        match self.variation_value % 16 {
            0 => login(session, &drop_copy_user(session), 1),
            1 => define_drop_copy(session, scope, &[other]),
            2 => define_drop_copy(session - 4, scope, &[own]),
            3 => define_session(7, 2, &drop_copy_user(7)),
            4 => operator_disconnect(session),
            5 => define_firm(2, [b"BEST", b"BETA"][usize::from(self.price % 2)]),
            6..=9 => define_drop_copy(session, scope, &[own, other]),
            _ => define_drop_copy(session, scope, &[own]),
        }
    }
}
