//! Keeps polled commands from flooding the event log.

use lockstep_admin_api::protocol::{MembershipChange, Outcome, Reply};

/// The last reply to a command that is polled until it completes. `lockstep cluster replace` polls
/// five times a second, for as long as it takes to set up a machine.
#[derive(Debug, Default)]
pub struct RepeatFilter(Option<Reply>);

impl RepeatFilter {
    /// Whether the reply repeats the last one, and so need not be logged.
    pub fn is_repetition(&mut self, outcome: &Outcome) -> bool {
        let step = match outcome {
            // The lag differs each time.
            Outcome::Ok(Reply::Membership(change)) => {
                Some(MembershipChange { lag_batches: None, ..change.clone() }.into())
            }
            Outcome::Ok(reply @ Reply::Policy(_)) => Some(reply.clone()),
            _ => None,
        };
        let is_same = step.is_some() && step == self.0;
        self.0 = step;
        is_same
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use lockstep_admin_api::protocol::ChangeState;

    /// Regression: `cluster add` waited for a machine, and wrote five lines a second to the event log.
    #[test]
    fn logs_polled_command_only_on_state_change() {
        let mut repeats = RepeatFilter::default();
        let mut is_logged = |state, lag_batches| {
            let change = MembershipChange { node: 4, replaces: None, state, lag_batches, copied: None, join: None };
            !repeats.is_repetition(&Outcome::Ok(change.into()))
        };
        assert!(is_logged(ChangeState::AwaitingNode, None));
        assert!(!is_logged(ChangeState::AwaitingNode, None));
        assert!(is_logged(ChangeState::CatchingUp, Some(9)));
        assert!(!is_logged(ChangeState::CatchingUp, Some(3)));
        assert!(is_logged(ChangeState::Done, None));
        // Other commands are always logged, even if repeated.
        let close = Outcome::Ok(Reply::Records(Default::default()));
        assert!(!repeats.is_repetition(&close));
        assert!(!repeats.is_repetition(&close));
    }
}
