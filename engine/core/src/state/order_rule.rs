//! The order rules that operators have defined, and each instrument's state under the rule in force (decision 0117).
//!
//! Nothing here holds memory while the feature `rules` is inactive.

use crate::state::active::Since;
use crate::table::{Progress, grow_in_steps};
use alloc::vec::Vec;
use lockstep_record::Locate;
use lockstep_rule::{Rule, State};

/// Maximum number of stored rules. At most four are in use, so a definition always finds one to evict.
pub const RULES_MAX: usize = 16;

/// A rule that has passed the type check.
#[derive(Clone, Debug)]
pub struct StoredRule {
    /// From 1, in the order of definition.
    pub number: u32,
    /// The record that defined it.
    pub since: Since,
    pub rule: Rule,
}

/// How a stored rule is used. Only an unused one can be evicted.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RuleStatus {
    InForce,
    /// A revert restores it.
    Previous,
    /// Its activation is scheduled.
    Planned,
    /// Its activation awaits a second operator.
    Pending,
    Unused,
}

#[derive(Debug, Default)]
pub(crate) struct OrderRules {
    /// Sorted by number. The newest is never evicted, so it has the last number that was assigned.
    pub stored: Vec<StoredRule>,
    /// The index of the rule in force. Derived from `Features::order_rule`, so that an order needs no search.
    pub in_force: Option<usize>,
    /// By locate; empty while no rule is in force. The entry of a free locate has no meaning.
    pub states: Vec<State>,
}

impl OrderRules {
    pub fn index_of(&self, number: u32) -> Option<usize> {
        self.stored.iter().position(|stored| stored.number == number)
    }

    pub fn find(&self, number: u32) -> Option<&Rule> {
        self.index_of(number).map(|index| &self.stored[index].rule)
    }

    pub fn grow_states(&mut self, locate_end: u32, progress: Progress<'_>) {
        grow_in_steps(&mut self.states, locate_end as usize, State::EMPTY, progress);
    }

    /// An instrument's state, if a rule is in force.
    pub fn state(&self, id: Locate) -> Option<&State> {
        self.states.get(id.0 as usize)
    }

    /// Gives a newly listed instrument the initial state.
    pub fn reset_state(&mut self, id: Locate) {
        if let Some(index) = self.in_force {
            self.states[id.0 as usize] = self.stored[index].rule.initial_state();
        }
    }

    /// The state that an instrument would have under the rule at index `to`: migrated or reverted if one of that rule
    /// and the rule in force upgrades the other, and otherwise the initial state.
    pub fn converted_state(&mut self, id: Locate, to: usize) -> State {
        let state = self.states[id.0 as usize];
        let upgrades = |new: usize, old: usize| self.stored[new].rule.upgrades() == Some(self.stored[old].number);
        match self.in_force {
            Some(from) if from == to => state,
            Some(from) if upgrades(to, from) => self.stored[to].rule.migrate(state),
            Some(from) if upgrades(from, to) => self.stored[from].rule.revert(state),
            _ => self.stored[to].rule.initial_state(),
        }
    }
}
