//! Changes a copy of the state outside the log, for `lockstep feature rehearse` (docs/decisions/0115).
//!
//! **Invariant:** a node never calls these functions, because its state would diverge from its log.

use crate::matching::reports::outbox::Outbox;
use crate::state::features::guard::Guards;
use crate::state::features::registry::{Feature, FeatureId};
use crate::state::features::stored_rule::StoredRule;
use crate::state::machine::StateMachine;
use alloc::string::String;
use lockstep_record::event::{EventSink, FeatureChange, NullSink, Refusal};
use lockstep_record::{InstrumentId, SessionId};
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
            self.order_rules.rehearsed.slot = feature.rule_slot();
        } else {
            self.check_override(feature, instrument, value)?;
            self.change_override(feature, instrument, Some(value), FeatureChange::Activated, &mut out)?;
        }
        self.digest = out.digest;
        Ok(())
    }

    /// The source with `upgrades` added as a deployment adds it, if the rule can take over the state of its
    /// predecessor.
    pub fn source_as_deployed(&self, source: &[u8]) -> Option<String> {
        let rule = self.check_rule(source).ok()?;
        let predecessor = self.rule_in_force(self.slot_for_rule(&rule)?).filter(|it| it.rule.name() == rule.name())?;
        rule.source_upgrading(predecessor.number).filter(|source| self.check_rule(source.as_bytes()).is_ok())
    }

    /// Stores an order rule that was never sent, and activates the features that it needs. No rule of the log may have
    /// its `number`.
    pub fn rehearse_rule(&mut self, source: &[u8], number: u32) -> Result<&StoredRule, RuleRefusal> {
        let rule = self.check_rule(source).map_err(RuleRefusal::Invalid)?;
        for feature in
            [Some(Feature::get(FeatureId::Rules)), Feature::of_language(rule.version())].into_iter().flatten()
        {
            if self.features.value(feature) == 0 {
                self.rehearse(feature, InstrumentId(0), 1).map_err(RuleRefusal::Refused)?;
            }
        }
        self.order_rules.rehearsed.rule = Some(number);
        self.store_rule(number, self.since(self.applied.timestamp), rule);
        Ok(self.order_rules.stored.last().expect("it was just stored"))
    }

    /// Takes over the request that awaits a second operator in `recorded`.
    ///
    /// The rehearsed change can make a recorded confirmation fail. Its request would then stay pending, and block those
    /// of other operators.
    pub fn copy_pending_change(&mut self, recorded: &Self) {
        self.confirmation.pending = recorded.confirmation.pending;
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
