//! The section `Rules`: the stored order rules, and the state of each instrument and firm under those in force.
//!
//! A rule is stored as its source, and checked again when it is read.

use super::active::walk_since;
use crate::image::Loaded;
use crate::image::walk::{Reader, Walk, Writer};
use crate::image::{LoadError, StateMachine};
use crate::state::features::active::Since;
use crate::state::features::order_rule::{OrderRules, RULES_MAX};
use crate::state::features::stored_rule::StoredRule;
use crate::state::features::values::RULE_SLOTS;
use alloc::vec::Vec;
use lockstep_record::{FirmId, Locate};
use lockstep_rule::{Rule, SOURCE_BYTES_MAX, Schema, Schemas, Scope, State, Version};

/// What is needed to check a rule again.
#[derive(Default)]
struct Definition {
    number: u32,
    since: Since,
    language: u16,
    source: Vec<u8>,
    /// The schemas of the rule that it upgrades, which may have been evicted.
    upgraded: Option<Schemas>,
}

impl StateMachine {
    pub(crate) fn write_rules(&self, writer: &mut Writer<'_>) {
        let OrderRules {
            stored,
            slots: _,    // written instrument by instrument, and firm by firm
            in_force: _, // follows from the features
            updates_at_trades: _,
            is_converting: _,
            trade: _,     // scratch space
            rehearsed: _, // a rehearsal writes no image
        } = &self.order_rules;
        writer.put(stored.len() as u32);
        for &StoredRule { number, since, ref rule } in stored {
            let source = rule.source().into();
            let upgraded = rule.upgraded_schemas().copied();
            let language = rule.version() as u16;
            walk_definition(writer, &mut Definition { number, since, language, source, upgraded });
        }
        self.instruments.defined().for_each(|id| self.write_rule_state(id, writer));
        self.firms.defined().for_each(|(firm, _)| self.write_firm_rule_state(firm, writer));
    }

    /// Writes the state under each rule in force that has fields for firms, by slot.
    pub(crate) fn write_firm_rule_state(&self, firm: FirmId, writer: &mut Writer<'_>) {
        for state in (0..RULE_SLOTS).filter_map(|slot| self.order_rules.firm_state(slot, firm)) {
            writer.bytes(&mut state.to_bytes());
        }
    }

    /// Writes the state under each rule in force, by slot.
    pub(crate) fn write_rule_state(&self, id: Locate, writer: &mut Writer<'_>) {
        for state in (0..RULE_SLOTS).filter_map(|slot| self.order_rules.state(slot, id)) {
            writer.bytes(&mut state.to_bytes());
        }
    }

    /// Firms and instruments must have been read. `check_invariants` compares the rules with each other and with the
    /// features.
    pub(crate) fn read_rules(&mut self, reader: &mut Reader<'_>) -> Loaded {
        let count = reader.get()? as usize;
        if count > RULES_MAX {
            return Err(reader.invalid("there are too many rules"));
        }
        let rules = &mut self.order_rules;
        rules.stored = (0..count).map(|_| read_rule(reader)).collect::<Result<_, _>>()?;
        rules.set_in_force(self.features.order_rules);
        self.instruments.defined().try_for_each(|id| read_states(reader, rules, Scope::Instrument, id.0))?;
        self.firms.defined().try_for_each(|(firm, _)| read_states(reader, rules, Scope::Firm, firm.0))
    }
}

/// Reads the states of one instrument or firm.
fn read_states(reader: &mut Reader<'_>, rules: &mut OrderRules, scope: Scope, id: u32) -> Loaded {
    for slot in &mut *rules.slots {
        let Some(index) = slot.in_force else { continue };
        let schema = &rules.stored[index].rule.schemas()[scope];
        if scope == Scope::Instrument || !schema.is_empty() {
            *slot.states_mut(scope).get_mut(&rules.stored, id) = read_state(reader, schema)?;
        }
    }
    Ok(())
}

fn read_state(reader: &mut Reader<'_>, schema: &Schema) -> Result<State, LoadError> {
    let mut bytes = [0; State::BYTES];
    reader.bytes(&mut bytes);
    reader.check()?;
    State::from_bytes(&bytes, schema).ok_or_else(|| reader.invalid("a state does not fit its rule"))
}

fn read_rule(reader: &mut Reader<'_>) -> Result<StoredRule, LoadError> {
    let mut definition = Definition::default();
    walk_definition(reader, &mut definition);
    reader.check()?;
    let Definition { number, since, language, source, upgraded } = definition;
    match Rule::check(&source, |_| upgraded) {
        Ok(rule) if language == rule.version() as u16 && rule.upgraded_schemas() == upgraded.as_ref() => {
            Ok(StoredRule { number, since, rule })
        }
        _ => Err(reader.invalid("a rule has an unknown language version or fails the type check")),
    }
}

fn walk_definition(walk: &mut impl Walk, definition: &mut Definition) {
    let Definition { number, since, language, source, upgraded } = definition;
    walk.u32(number);
    walk_since(walk, since);
    walk.u16(language);
    let mut length = source.len() as u32;
    walk.u32(&mut length);
    if length as usize > SOURCE_BYTES_MAX {
        return walk.refuse("a rule's source is too long");
    }
    source.resize(length as usize, 0);
    walk.bytes(source);
    let mut upgrades = upgraded.is_some();
    walk.flag(&mut upgrades);
    if upgrades {
        let scopes = if *language == Version::One as u16 { 1 } else { 2 };
        for schema in &mut upgraded.get_or_insert_default().0[..scopes] {
            let mut bytes = schema.to_bytes();
            walk.bytes(&mut bytes);
            match Schema::from_bytes(&bytes) {
                Some(walked) => *schema = walked,
                None => walk.refuse("the schema of an upgraded rule is not valid"),
            }
        }
    }
}
