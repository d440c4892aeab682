//! Sets fields of a rule's state for one firm or instrument, on an operator's command (decision 0175).
//!
//! **Invariant:** the values reach only the rule whose number the record has, and only while it is in force. They can
//! lift a restriction, so they need the same approval as a deployment.

use crate::matching::reports::outbox::Outbox;
use crate::state::features::registry::Feature;
use crate::state::machine::StateMachine;
use lockstep_record::command::{ArchivedSetRuleFields, SetRuleFields};
use lockstep_record::event::{EventSink, Refusal};
use lockstep_record::{FirmId, PartTag, Record};
use lockstep_rule::{Scope, State};

/// A state with an operator's values, and where it belongs.
struct Assigned {
    slot: usize,
    scope: Scope,
    /// A locate or a firm's id.
    id: u32,
    state: State,
}

impl StateMachine {
    /// Sets the fields, or stores the record until another operator confirms it.
    pub(crate) fn set_rule_fields_or_defer<S: EventSink>(
        &mut self,
        record: &Record<'_>,
        body: &ArchivedSetRuleFields,
        out: &mut Outbox<'_, S>,
    ) -> Result<(), Refusal> {
        if self.confirmation.is_needed {
            self.assigned(record, body)?;
            self.defer(record, out)
        } else {
            self.set_rule_fields(record, body, out)
        }
    }

    /// Applies a record that needs no further confirmation.
    pub(super) fn set_rule_fields<S: EventSink>(
        &mut self,
        record: &Record<'_>,
        body: &ArchivedSetRuleFields,
        out: &mut Outbox<'_, S>,
    ) -> Result<(), Refusal> {
        let Assigned { slot, scope, id, state } = self.assigned(record, body)?;
        let rules = &mut self.order_rules;
        // This completes the state's pending conversions, so that none of them overwrites the values later.
        *rules.slots[slot].states_mut(scope).get_mut(&rules.stored, id) = state;
        out.digest.rule_state(&state);
        Ok(())
    }

    fn assigned(&self, record: &Record<'_>, body: &ArchivedSetRuleFields) -> Result<Assigned, Refusal> {
        let rules = &self.order_rules;
        let slot = Feature::of_number(body.feature.to_native()).and_then(Feature::rule_slot);
        let slot = slot.ok_or(Refusal::RuleNotInForce)?;
        // A rehearsed rule gets the values that the recorded one got, if it has those fields.
        let stored = rules.rule_in(slot).filter(|it| it.number == body.rule || rules.rehearsed.slot == Some(slot));
        let rule = &stored.ok_or(Refusal::RuleNotInForce)?.rule;
        let (scope, id, state) = match (FirmId(body.firm.to_native()), self.locate(body.instrument.to_native())) {
            (FirmId(0), id) if self.instruments.is_defined(id) => (Scope::Instrument, id.0, rules.state(slot, id)),
            (firm, _) if body.instrument == 0 && self.firms.is_defined(firm) => {
                (Scope::Firm, firm.0, rules.firm_state(slot, firm))
            }
            _ => return Err(Refusal::Undefined),
        };
        let text = record.parts().find(PartTag::RULE_FIELDS).map_or(&[][..], |part| part.value);
        let state = rule.assigned(scope, state.unwrap_or_default(), text).map_err(|_| Refusal::RuleFields)?;
        Ok(Assigned { slot, scope, id, state })
    }

    /// Drops an unconfirmed record that sets fields, even after it has expired.
    pub(super) fn drop_unconfirmed_fields(&mut self) {
        self.confirmation.pending.take_if(|pending| pending.record().body::<SetRuleFields>().is_some());
    }
}
