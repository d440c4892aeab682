//! The order rules that operators have defined, and the state of each instrument and firm under the rule in force
//! (decisions 0117 and 0137).
//!
//! The tables of states are empty while the feature `rules` is inactive, but their memory is already reserved.
//!
//! **Invariant:** a state is converted lazily, but every read returns the result of all pending conversions.
//! So how far the conversions have come influences no verdict, image or checksum.

use crate::state::features::active::Since;
use crate::state::price::OptionalPrice;
use crate::table::{Progress, grow_in_steps, in_steps};
use alloc::vec::Vec;
use lockstep_record::{FirmId, Locate};
use lockstep_rule::{Inputs, Rule, Scope, State};

/// Maximum number of stored rules. At most four are in use, so a definition always finds one to evict.
pub const RULES_MAX: usize = 16;
/// The control worker refuses a swap while this many conversions wait for a state.
const BACKLOG_MAX: usize = 8;
/// The most conversions that wait for a state. A further one first completes them. The margin is for those that are
/// never refused: a revert, a planned or confirmed swap, and a new day.
const PENDING_MAX: usize = BACKLOG_MAX + 4;
/// The most conversions of single states that run before a batch.
const CONVERSIONS_PER_SLICE: usize = 64;

const _: () = assert!(PENDING_MAX <= CONVERSIONS_PER_SLICE);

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
    /// A revert would put the rule back in force.
    Previous,
    /// The rule's activation is scheduled.
    Planned,
    /// The rule's activation awaits a second operator.
    Pending,
    Unused,
}

/// A change of every state.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Conversion {
    /// The index of a stored rule.
    pub index: usize,
    pub routine: Routine,
}

/// The part of its rule that a conversion runs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Routine {
    Reset,
    Migrate,
    Revert,
    /// The `on day` statements, at this time in ns.
    Day(u64),
}

/// What an instrument's `on day` statements read besides the time. It is copied when the day begins, because it can
/// change before they run.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct DayInputs {
    pub symbol: [u8; 8],
    pub previous_close: OptionalPrice,
    pub price_decimals: u8,
}

#[derive(Debug)]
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
    pub instruments: States,
    /// By firm id; empty without the feature `rules_2`. An entry has a meaning only for a defined firm, while a rule is
    /// in force.
    pub firms: States,
}

/// The states of one scope, and the conversions that they await.
#[derive(Debug)]
pub(crate) struct States {
    scope: Scope,
    states: Vec<State>,
    /// The inputs of the pending [`Routine::Day`], by locate. Empty for firms.
    day_inputs: Vec<DayInputs>,
    /// How many of `pending` each state has had.
    converted: Vec<u8>,
    pending: Vec<PendingConversion>,
    /// The states below this id have had all of `pending`.
    cursor: usize,
}

#[derive(Debug)]
struct PendingConversion {
    conversion: Conversion,
    /// The conversion's rule, if that is no longer stored. Its index then has no meaning.
    evicted: Option<Rule>,
}

impl Routine {
    pub fn run(self, rule: &Rule, scope: Scope, day: DayInputs, mut state: State) -> State {
        match self {
            Self::Reset => rule.initial_state(scope),
            Self::Migrate => rule.migrate(scope, state),
            Self::Revert => rule.revert(scope, state),
            Self::Day(time_ns) => {
                let inputs = Inputs {
                    time_ns,
                    symbol: day.symbol,
                    previous_close: day.previous_close.get(),
                    price_decimals: day.price_decimals,
                    ..Inputs::default()
                };
                rule.update_at_day(scope, &inputs, &mut state);
                state
            }
        }
    }
}

impl Default for OrderRules {
    fn default() -> Self {
        Self {
            stored: Vec::new(),
            in_force: None,
            updates_at_trades: false,
            trade: Inputs::default(),
            instruments: States::new(Scope::Instrument),
            firms: States::new(Scope::Firm),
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
        let in_force = self.in_force.map_or(0, |index| self.stored[index].number);
        while let Some(index) = self.stored.iter().position(&is_removed) {
            let removed = self.stored.remove(index);
            self.instruments.handle_eviction(index, &removed.rule);
            self.firms.handle_eviction(index, &removed.rule);
        }
        self.set_in_force(in_force);
    }

    #[inline(always)]
    pub fn is_converting(&self) -> bool {
        self.instruments.is_converting() | self.firms.is_converting()
    }

    pub fn has_full_backlog(&self) -> bool {
        self.instruments.pending.len().max(self.firms.pending.len()) >= BACKLOG_MAX
    }

    /// Converts a few states. Call it only while [`Self::is_converting`].
    #[cold]
    pub fn convert_slice(&mut self) {
        let states = if self.instruments.is_converting() { &mut self.instruments } else { &mut self.firms };
        states.convert(&self.stored, CONVERSIONS_PER_SLICE / states.pending.len());
    }

    /// An instrument's state, if a rule is in force.
    pub fn state(&self, id: Locate) -> Option<State> {
        self.in_force.map(|_| self.instruments.get(&self.stored, id.0 as usize))
    }

    /// A defined firm's state, if the rule in force has fields for firms.
    pub fn firm_state(&self, firm: FirmId) -> Option<State> {
        let rule = &self.stored[self.in_force?].rule;
        if rule.schemas()[Scope::Firm].is_empty() {
            return None;
        }
        Some(self.firms.get(&self.stored, firm.0 as usize))
    }

    /// Gives a newly listed instrument the initial state.
    pub fn reset_state(&mut self, id: Locate) {
        if let Some(index) = self.in_force {
            *self.instruments.get_mut(&self.stored, id.0) = self.stored[index].rule.initial_state(Scope::Instrument);
        }
    }

    /// Gives a new firm the initial state.
    pub fn reset_firm_state(&mut self, firm: FirmId) {
        if let Some(index) = self.in_force
            && let Some(state) = self.firms.find_mut(&self.stored, firm.0)
        {
            *state = self.stored[index].rule.initial_state(Scope::Firm);
        }
    }

    /// What turns the present states into those of the rule at index `to`. `None` if that rule is in force.
    pub fn conversion_to(&self, to: usize) -> Option<Conversion> {
        let upgrades = |new: usize, old: usize| self.stored[new].rule.upgrades() == Some(self.stored[old].number);
        match self.in_force {
            Some(from) if from == to => None,
            Some(from) if upgrades(to, from) => Some(Conversion { index: to, routine: Routine::Migrate }),
            Some(from) if upgrades(from, to) => Some(Conversion { index: from, routine: Routine::Revert }),
            _ => Some(Conversion { index: to, routine: Routine::Reset }),
        }
    }
}

impl States {
    pub fn new(scope: Scope) -> Self {
        Self {
            scope,
            states: Vec::new(),
            day_inputs: Vec::new(),
            converted: Vec::new(),
            pending: Vec::new(),
            cursor: 0,
        }
    }

    pub fn grow(&mut self, id_max: u32, progress: Progress<'_>) {
        grow_in_steps(&mut self.states, id_max as usize + 1, State::EMPTY, progress);
        if self.scope == Scope::Instrument {
            grow_in_steps(&mut self.day_inputs, id_max as usize + 1, DayInputs::default(), progress);
        }
        grow_in_steps(&mut self.converted, id_max as usize + 1, 0, progress);
        self.pending.reserve(PENDING_MAX);
    }

    /// Allocates and writes the memory of an empty table, so that a later [`Self::grow`] takes no page fault.
    pub fn reserve(&mut self, id_max: u32, progress: Progress<'_>) {
        assert!(self.states.is_empty(), "the states are in use");
        if self.states.capacity() <= id_max as usize {
            self.grow(id_max, progress);
            self.clear();
        }
    }

    /// Removes all entries and pending conversions, and keeps the memory for the next [`Self::grow`].
    pub fn clear(&mut self) {
        let Self { scope: _, states, day_inputs, converted, pending, cursor } = self;
        states.clear();
        day_inputs.clear();
        converted.clear();
        pending.clear();
        *cursor = 0;
    }

    /// The number of entries, including that of id 0.
    pub fn len(&self) -> usize {
        self.states.len()
    }

    fn get(&self, stored: &[StoredRule], id: usize) -> State {
        let mut state = self.states[id];
        for PendingConversion { conversion, evicted } in &self.pending[self.converted[id].into()..] {
            let rule = evicted.as_ref().unwrap_or_else(|| &stored[conversion.index].rule);
            let day = self.day_inputs.get(id).copied().unwrap_or_default();
            state = conversion.routine.run(rule, self.scope, day, state);
        }
        state
    }

    /// A state after all its pending conversions. `None` if the table is empty.
    #[inline(always)]
    pub fn find_mut(&mut self, stored: &[StoredRule], id: u32) -> Option<&mut State> {
        if self.is_converting() {
            self.convert_one(stored, id as usize);
        }
        self.states.get_mut(id as usize)
    }

    #[inline(always)]
    pub fn get_mut(&mut self, stored: &[StoredRule], id: u32) -> &mut State {
        self.find_mut(stored, id).expect("the rule in force has a table of states")
    }

    /// Queues a conversion of every state. That takes constant time, unless [`PENDING_MAX`] conversions are pending.
    pub fn defer(&mut self, stored: &[StoredRule], conversion: Conversion) {
        if self.states.is_empty() {
            return;
        }
        if self.pending.len() == PENDING_MAX {
            self.convert(stored, usize::MAX);
        }
        self.pending.push(PendingConversion { conversion, evicted: None });
        self.cursor = 0;
    }

    /// Completes a pending [`Routine::Day`]. Call it before the next one is deferred, which replaces its inputs.
    pub fn complete_day(&mut self, stored: &[StoredRule]) {
        if self.pending.iter().any(|pending| matches!(pending.conversion.routine, Routine::Day(_))) {
            self.convert(stored, usize::MAX);
        }
    }

    /// Sets an instrument's inputs for the [`Routine::Day`] that was just deferred.
    #[inline]
    pub fn set_day_inputs(&mut self, id: Locate, inputs: DayInputs) {
        let at = id.0 as usize;
        assert!(usize::from(self.converted[at]) < self.pending.len(), "the state was converted without its inputs");
        self.day_inputs[at] = inputs;
    }

    #[inline(always)]
    fn is_converting(&self) -> bool {
        !self.pending.is_empty()
    }

    /// Completes the pending conversions of the states that are in use, and empties the others.
    pub fn convert_used(&mut self, stored: &[StoredRule], is_used: impl Fn(u32) -> bool, progress: Progress<'_>) {
        for id in in_steps(0..self.states.len(), progress) {
            self.states[id] = if is_used(id as u32) { self.get(stored, id) } else { State::EMPTY };
        }
        self.pending.clear();
        self.converted.fill(0);
    }

    /// Keeps the pending conversions valid after `rule` was removed from this index of the stored rules.
    fn handle_eviction(&mut self, index: usize, rule: &Rule) {
        for pending in self.pending.iter_mut().filter(|pending| pending.evicted.is_none()) {
            if pending.conversion.index == index {
                pending.evicted = Some(rule.clone());
            } else if pending.conversion.index > index {
                pending.conversion.index -= 1;
            }
        }
    }

    /// Brings the next `count_max` states up to date; `usize::MAX` = all. After the last one no conversion is pending.
    fn convert(&mut self, stored: &[StoredRule], count_max: usize) {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_backlog_leaves_space_for_the_conversions_that_are_never_refused() {
        let mut rules = OrderRules::default();
        rules.firms.grow(99, &mut || ());
        let rule = Rule::check(b"version 2 state n: number = 1 per firm on day n = n + 1", |_| None).unwrap();
        rules.stored.push(StoredRule { number: 1, since: Since::default(), rule });
        for count in 1..=12 {
            rules.firms.defer(&rules.stored, Conversion { index: 0, routine: Routine::Reset });
            assert_eq!(rules.has_full_backlog(), count >= 8);
            assert!(rules.firms.states.iter().all(|state| *state == State::EMPTY), "conversion {count}");
        }
        while rules.is_converting() {
            rules.convert_slice();
        }
        assert!(!rules.has_full_backlog());
    }

    /// Regression: the eviction of a stored rule first converted all firms.
    #[test]
    fn only_slices_convert_states_even_if_their_rule_is_evicted() {
        const FIRMS_MAX: u32 = 999;
        let mut rules = OrderRules::default();
        rules.firms.grow(FIRMS_MAX, &mut || ());
        for (index, number) in (1..=4).enumerate() {
            let source = alloc::format!("version 2 state n: number = 1234 per firm on day n = n * 10 + {number}");
            let rule = Rule::check(source.as_bytes(), |_| None).unwrap();
            rules.stored.push(StoredRule { number, since: Since::default(), rule });
            rules.firms.defer(&rules.stored, Conversion { index, routine: Routine::Day(0) });
        }
        rules.set_in_force(4);
        rules.remove(|stored| [2, 3].contains(&stored.number));
        let mut slices = 0;
        while rules.is_converting() {
            let conversions: usize = rules.firms.converted.iter().copied().map(usize::from).sum();
            assert_eq!(conversions, slices * CONVERSIONS_PER_SLICE);
            rules.convert_slice();
            slices += 1;
        }
        assert_eq!(slices, (4 * rules.firms.len()).div_ceil(CONVERSIONS_PER_SLICE));
        // Each of the four rules has appended its digit.
        assert_eq!(rules.firm_state(FirmId(FIRMS_MAX)), Some(rules.stored[0].rule.initial_state(Scope::Firm)));
    }
}
