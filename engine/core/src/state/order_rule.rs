//! The order rules that operators have defined, and the state of each instrument and firm under the rule in force
//! (decisions 0117 and 0137).
//!
//! Nothing here holds memory while the feature `rules` is inactive.
//!
//! **Invariant:** a firm's state is converted lazily, but whoever reads it gets the result of every pending conversion.
//! So how far the conversions have come influences no verdict, image or checksum.

use crate::state::active::Since;
use crate::table::{Progress, grow_in_steps};
use alloc::vec::Vec;
use lockstep_record::{FirmId, Locate};
use lockstep_rule::{Inputs, Rule, Scope, State};

/// Maximum number of stored rules. At most four are in use, so a definition always finds one to evict.
pub const RULES_MAX: usize = 16;
/// The most conversions that wait for a firm. A further one first completes them.
const PENDING_MAX: usize = 8;
/// The firms that are converted before each batch.
const FIRMS_PER_SLICE: usize = 64;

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

/// A change of every state. Each variant has the index of a stored rule.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Conversion {
    Reset(usize),
    Migrate(usize),
    Revert(usize),
    /// The `on day` statements, at this time in ns. Only for firms: those of instruments have further inputs.
    Day(usize, u64),
}

#[derive(Debug, Default)]
pub(crate) struct OrderRules {
    /// Sorted by number. The newest is never evicted, so it has the last number that was assigned.
    pub stored: Vec<StoredRule>,
    /// The index of the rule in force. Derived from `Features::order_rule`, so that an order needs no search.
    pub in_force: Option<usize>,
    /// Whether the rule in force has an `on trade` statement.
    pub updates_at_trades: bool,
    /// Scratch space: the inputs that the trades of one order or auction have in common.
    pub trade: Inputs,
    /// By locate; empty while no rule is in force. The entry of a free locate has no meaning.
    pub states: Vec<State>,
    pub firms: FirmStates,
}

/// Empty without the feature `rules_2`. An entry has a meaning only for a defined firm, while a rule is in force.
#[derive(Debug, Default)]
pub(crate) struct FirmStates {
    /// By firm id.
    states: Vec<State>,
    /// By firm id: how many of `pending` its state has had.
    converted: Vec<u8>,
    pending: Vec<Conversion>,
    /// The firms below this id have had all of `pending`.
    cursor: usize,
}

impl Conversion {
    pub fn apply(self, stored: &[StoredRule], scope: Scope, mut state: State) -> State {
        match self {
            Self::Reset(index) => stored[index].rule.initial_state(scope),
            Self::Migrate(index) => stored[index].rule.migrate(scope, state),
            Self::Revert(index) => stored[index].rule.revert(scope, state),
            Self::Day(index, time_ns) => {
                stored[index].rule.update_at_day(scope, &Inputs { time_ns, ..Inputs::default() }, &mut state);
                state
            }
        }
    }
}

impl OrderRules {
    pub fn index_of(&self, number: u32) -> Option<usize> {
        self.stored.iter().position(|stored| stored.number == number)
    }

    pub fn find(&self, number: u32) -> Option<&Rule> {
        self.index_of(number).map(|index| &self.stored[index].rule)
    }

    /// Derives the fields that follow from the number of the rule in force.
    pub fn set_in_force(&mut self, number: u32) {
        self.in_force = self.index_of(number);
        let updates = |rule: &Rule| Scope::ALL.into_iter().any(|scope| rule.updates_at_trade(scope));
        self.updates_at_trades = self.find(number).is_some_and(updates);
    }

    /// Removes the stored rules for which `is_removed` holds. The rule in force must stay.
    pub fn remove(&mut self, is_removed: impl Fn(&StoredRule) -> bool) {
        // A conversion names its rule by index.
        self.firms.convert(&self.stored, usize::MAX);
        let in_force = self.in_force.map_or(0, |index| self.stored[index].number);
        self.stored.retain(|stored| !is_removed(stored));
        self.set_in_force(in_force);
    }

    pub fn grow_states(&mut self, locate_end: u32, progress: Progress<'_>) {
        grow_in_steps(&mut self.states, locate_end as usize, State::EMPTY, progress);
    }

    /// An instrument's state, if a rule is in force.
    pub fn state(&self, id: Locate) -> Option<&State> {
        self.states.get(id.0 as usize)
    }

    /// A defined firm's state, if the rule in force has fields for firms.
    pub fn firm_state(&self, firm: FirmId) -> Option<State> {
        let has_fields = !self.stored[self.in_force?].rule.schemas()[Scope::Firm].is_empty();
        has_fields.then(|| self.firms.get(&self.stored, firm.0 as usize))
    }

    /// Gives a newly listed instrument the initial state.
    pub fn reset_state(&mut self, id: Locate) {
        if let Some(index) = self.in_force {
            self.states[id.0 as usize] = self.stored[index].rule.initial_state(Scope::Instrument);
        }
    }

    /// Gives a new firm the initial state.
    pub fn reset_firm_state(&mut self, firm: FirmId) {
        if let Some(index) = self.in_force
            && let Some(state) = self.firms.get_mut(&self.stored, firm)
        {
            *state = self.stored[index].rule.initial_state(Scope::Firm);
        }
    }

    /// What turns the present states into those of the rule at index `to`. `None` if that rule is in force.
    pub fn conversion_to(&self, to: usize) -> Option<Conversion> {
        let upgrades = |new: usize, old: usize| self.stored[new].rule.upgrades() == Some(self.stored[old].number);
        match self.in_force {
            Some(from) if from == to => None,
            Some(from) if upgrades(to, from) => Some(Conversion::Migrate(to)),
            Some(from) if upgrades(from, to) => Some(Conversion::Revert(from)),
            _ => Some(Conversion::Reset(to)),
        }
    }
}

impl FirmStates {
    pub fn grow(&mut self, firms_max: u32, progress: Progress<'_>) {
        grow_in_steps(&mut self.states, firms_max as usize + 1, State::EMPTY, progress);
        grow_in_steps(&mut self.converted, firms_max as usize + 1, 0, progress);
        self.pending.reserve(PENDING_MAX);
    }

    /// The number of entries, including that of id 0.
    pub fn len(&self) -> usize {
        self.states.len()
    }

    fn get(&self, stored: &[StoredRule], id: usize) -> State {
        let pending = self.pending[self.converted[id].into()..].iter();
        pending.fold(self.states[id], |state, conversion| conversion.apply(stored, Scope::Firm, state))
    }

    /// `None` without the feature `rules_2`.
    #[inline(always)]
    pub fn get_mut(&mut self, stored: &[StoredRule], firm: FirmId) -> Option<&mut State> {
        if self.is_converting() {
            self.convert_one(stored, firm.0 as usize);
        }
        self.states.get_mut(firm.0 as usize)
    }

    /// Converts every firm's state. It takes constant time, unless [`PENDING_MAX`] conversions are pending.
    pub fn defer(&mut self, stored: &[StoredRule], conversion: Conversion) {
        if self.states.is_empty() {
            return;
        }
        if self.pending.len() == PENDING_MAX {
            self.convert(stored, usize::MAX);
        }
        self.pending.push(conversion);
        self.cursor = 0;
    }

    #[inline(always)]
    pub fn is_converting(&self) -> bool {
        !self.pending.is_empty()
    }

    #[cold]
    pub fn convert_slice(&mut self, stored: &[StoredRule]) {
        self.convert(stored, FIRMS_PER_SLICE);
    }

    fn convert(&mut self, stored: &[StoredRule], count_max: usize) {
        if !self.is_converting() {
            return;
        }
        let end = self.cursor.saturating_add(count_max).min(self.states.len());
        (self.cursor..end).for_each(|id| self.convert_one(stored, id));
        self.cursor = end;
        if end == self.states.len() {
            self.pending.clear();
            self.converted.fill(0);
        }
    }

    #[cold]
    fn convert_one(&mut self, stored: &[StoredRule], id: usize) {
        self.states[id] = self.get(stored, id);
        self.converted[id] = self.pending.len() as u8;
    }
}
