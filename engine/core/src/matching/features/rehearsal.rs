//! Changes a copy of the state outside the log, for `lockstep feature rehearse` (docs/decisions/0115).
//!
//! **Invariant:** a node never calls these functions, because its state would diverge from its log.

use crate::matching::reports::outbox::Outbox;
use crate::state::features::guard::Guards;
use crate::state::features::registry::{Feature, RULES, RULES_2};
use crate::state::machine::StateMachine;
use lockstep_record::event::{EventSink, FeatureChange, NullSink, Refusal};
use lockstep_record::{InstrumentId, SessionId};
use lockstep_rule::Version;
use thiserror::Error;

/// Why [`StateMachine::rehearse_rule`] failed.
#[derive(Debug, Error)]
pub enum RuleRefusal {
    #[error("{0}")]
    Invalid(lockstep_rule::Error),
    #[error("{}", .0.text())]
    Refused(Refusal),
}

impl StateMachine {
    /// Sets a feature from the next batch on, for an instrument or, with instrument 0, for the venue.
    ///
    /// A rehearsal refuses the same values as an activation. It needs no record, second operator, lead time or support
    /// by other nodes.
    pub fn rehearse(&mut self, feature: &'static Feature, instrument: InstrumentId, value: u64) -> Result<(), Refusal> {
        let mut sink: &mut dyn EventSink = &mut NullSink;
        let mut out = Outbox {
            sink: &mut sink,
            digest: self.digest,
            time_ns: self.applied.timestamp.0.saturating_sub(self.day.midnight),
            timestamp: self.applied.timestamp,
            after_outage: false,
            changes_members: false,
            has_overdue_timers: false,
        };
        if instrument == InstrumentId(0) {
            self.check_activation(feature, value, None)?;
            self.change_feature(feature, Some(value), Guards::default(), FeatureChange::Activated, &mut out);
        } else {
            self.check_override(feature, instrument, value)?;
            self.change_override(feature, instrument, Some(value), FeatureChange::Activated, &mut out)?;
        }
        self.digest = out.digest;
        Ok(())
    }

    /// Stores an order rule that was never sent, and activates the features that it needs. Returns the value of
    /// the feature `order_rule` that puts it in force.
    pub fn rehearse_rule(&mut self, source: &[u8]) -> Result<u32, RuleRefusal> {
        let rule = self.check_rule(source).map_err(RuleRefusal::Invalid)?;
        let number = self.next_rule_number().ok_or(RuleRefusal::Refused(Refusal::RuleNumber))?;
        if !self.features.rules {
            self.rehearse(Feature::get(RULES), InstrumentId(0), 1).map_err(RuleRefusal::Refused)?;
        }
        if rule.version() == Version::Two && !self.features.rules_2 {
            self.rehearse(Feature::get(RULES_2), InstrumentId(0), 1).map_err(RuleRefusal::Refused)?;
        }
        self.store_rule(number, self.since(self.applied.timestamp), rule);
        Ok(number)
    }

    /// Gives a session the outbound stream numbers that it has in `recorded`.
    ///
    /// A recorded login or resume requests a number of the recorded stream. If the rehearsed change has shortened the
    /// stream, it would be refused, and all later requests of the session would be ignored.
    pub fn copy_stream_numbers(&mut self, recorded: &Self, id: SessionId) {
        if let Some(recorded) = recorded.sessions.find(id)
            && self.sessions.find(id).is_some()
        {
            let session = self.sessions.get_mut(id);
            session.first_readable = recorded.first_readable;
            session.next_outbound = recorded.next_outbound;
        }
    }
}
