//! The section `Rules`: the stored order rules, and each instrument's state under the one in force.
//!
//! A rule is stored as its source, and checked again when it is read.

use super::features::walk_since;
use super::load::Loaded;
use super::walk::{Reader, Walk, Writer};
use super::{LoadError, StateMachine};
use crate::state::active::Since;
use crate::state::order_rule::{OrderRules, RULES_MAX, StoredRule};
use alloc::vec::Vec;
use lockstep_record::Locate;
use lockstep_rule::{LANGUAGE_VERSION, Rule, SOURCE_BYTES_MAX, Schema, State};

/// What is needed to check a rule again.
#[derive(Default)]
struct Definition {
    number: u32,
    since: Since,
    language: u16,
    source: Vec<u8>,
    /// The schema of the rule that it upgrades, which may have been evicted.
    upgraded: Option<Schema>,
}

impl StateMachine {
    pub(super) fn write_rules(&self, writer: &mut Writer<'_>) {
        let OrderRules {
            stored,
            in_force: _, // follows from the feature `order_rule`
            states: _,   // written instrument by instrument
        } = &self.order_rules;
        writer.put(stored.len() as u32);
        for &StoredRule { number, since, ref rule } in stored {
            let source = rule.source().into();
            let upgraded = rule.upgraded_schema().copied();
            walk_definition(writer, &mut Definition { number, since, language: LANGUAGE_VERSION, source, upgraded });
        }
        self.instruments.defined().for_each(|id| self.write_rule_state(id, writer));
    }

    /// Writes nothing unless a rule is in force.
    pub(super) fn write_rule_state(&self, id: Locate, writer: &mut Writer<'_>) {
        if let Some(state) = self.order_rules.state(id) {
            writer.bytes(&mut state.to_bytes());
        }
    }

    /// The instruments must have been read. `check_invariants` compares the rules with each other and with the
    /// features.
    pub(super) fn read_rules(&mut self, reader: &mut Reader<'_>) -> Loaded {
        let count = reader.get()? as usize;
        if count > RULES_MAX {
            return Err(reader.invalid("there are too many rules"));
        }
        let rules = &mut self.order_rules;
        rules.stored = (0..count).map(|_| read_rule(reader)).collect::<Result<_, _>>()?;
        rules.in_force = rules.index_of(self.features.order_rule);
        let Some(index) = rules.in_force else {
            return Ok(());
        };
        rules.grow_states(self.instruments.id_end(), &mut || ());
        for id in self.instruments.defined() {
            let mut bytes = [0; State::BYTES];
            reader.bytes(&mut bytes);
            reader.check()?;
            let state = State::from_bytes(&bytes, rules.stored[index].rule.schema());
            rules.states[id.0 as usize] = state.ok_or_else(|| reader.invalid("a state does not fit its rule"))?;
        }
        Ok(())
    }
}

fn read_rule(reader: &mut Reader<'_>) -> Result<StoredRule, LoadError> {
    let mut definition = Definition::default();
    walk_definition(reader, &mut definition);
    reader.check()?;
    let Definition { number, since, language, source, upgraded } = definition;
    match Rule::check(&source, |_| upgraded) {
        Ok(rule) if language == LANGUAGE_VERSION && rule.upgraded_schema() == upgraded.as_ref() => {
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
        let mut bytes = upgraded.unwrap_or_default().to_bytes();
        walk.bytes(&mut bytes);
        *upgraded = Schema::from_bytes(&bytes);
        if upgraded.is_none() {
            walk.refuse("the schema of an upgraded rule is not valid");
        }
    }
}
