//! The user reference numbers of one channel (a session and a UserRefIdx), and how they wrap around.
//!
//! A resent request is recognised only by its number, so "new" must never hold for a number that
//! was used recently. Numbers increase; in a venue that never closes they then continue at 1 and
//! are compared as in RFC 1982 (docs/decisions/0085).

use lockstep_record::event::is_after;

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Channel {
    /// The last number that was used; 0 = none in this trading session.
    pub last: u32,
    /// True once a number below `last` was accepted. From then on a live order may hold a new number.
    pub wrapped: bool,
}

impl Channel {
    /// Returns whether a request with this number is new. `may_wrap`: the venue never closes.
    pub fn is_new(self, number: u32, may_wrap: bool) -> bool {
        let follows = number != 0 && is_after(number, self.last);
        if self.wrapped { follows } else { number > self.last || (may_wrap && follows) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_numbers() {
        const HALF: u32 = 1 << 31;
        for (last, wrapped, may_wrap, number, is_new) in [
            (0, false, true, u32::MAX, true),
            (5, false, true, 5, false),
            (5, false, true, 4, false),
            (u32::MAX, false, false, 1, false),
            (u32::MAX, false, true, 0, false),
            (u32::MAX, false, true, 1, true),
            (u32::MAX, false, true, HALF - 2, true),
            (u32::MAX, false, true, HALF - 1, false),
            (HALF + 1, false, true, 1, false),
            (HALF + 2, false, true, 1, true),
            (1, true, true, u32::MAX, false),
            (1, true, true, HALF + 1, false),
            (1, true, true, HALF, true),
            // A change of the calendar does not strand a channel that has wrapped.
            (u32::MAX, true, false, 1, true),
        ] {
            let channel = Channel { last, wrapped };
            assert_eq!(channel.is_new(number, may_wrap), is_new, "{channel:?} {number}");
        }
    }
}
