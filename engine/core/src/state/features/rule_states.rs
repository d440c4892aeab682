//! One rule's state for each instrument or each firm, and the conversions that these states await (decision 0137).
//!
//! **Invariant:** a state is converted lazily, but every read returns the result of all pending conversions.
//! So how far the conversions have come influences no verdict, image or checksum.

use crate::state::features::stored_rule::StoredRule;
use crate::state::price::OptionalPrice;
use crate::table::{Progress, grow_in_steps, in_steps};
use alloc::vec::Vec;
use lockstep_record::Locate;
use lockstep_rule::{Inputs, Rule, Scope, State};

/// The control worker refuses a swap while this many conversions wait for a state.
const BACKLOG_MAX: usize = 8;
/// The most conversions that wait for a state. A further one first completes them. The margin is for those that are
/// never refused: a revert, a planned or confirmed swap, and a new day.
const PENDING_MAX: usize = BACKLOG_MAX + 4;
/// The most conversions of single states that run before a batch.
const CONVERSIONS_PER_SLICE: usize = 64;

const _: () = assert!(PENDING_MAX <= CONVERSIONS_PER_SLICE);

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

    /// Drops the pending conversions. The states then have no meaning until a [`Routine::Reset`] is deferred.
    pub fn abandon(&mut self) {
        self.pending.clear();
        self.converted.fill(0);
    }

    /// The number of conversions that some state awaits.
    pub fn backlog(&self) -> usize {
        self.pending.len()
    }

    pub fn has_full_backlog(&self) -> bool {
        self.backlog() >= BACKLOG_MAX
    }

    /// Converts a few states. Call it only while there is a backlog.
    pub fn convert_slice(&mut self, stored: &[StoredRule]) {
        self.convert(stored, CONVERSIONS_PER_SLICE / self.pending.len());
    }

    /// A copy of a state after all its pending conversions.
    pub fn get(&self, stored: &[StoredRule], id: usize) -> State {
        let mut state = self.states[id];
        for PendingConversion { conversion, evicted } in &self.pending[self.converted[id].into()..] {
            let rule = evicted.as_ref().unwrap_or_else(|| &stored[conversion.index].rule);
            let day = self.day_inputs.get(id).copied().unwrap_or_default();
            state = conversion.routine.run(rule, self.scope, day, state);
        }
        state
    }

    /// A state after all its pending conversions.
    #[inline(always)]
    pub fn get_mut(&mut self, stored: &[StoredRule], id: u32) -> &mut State {
        if !self.pending.is_empty() {
            self.convert_one(stored, id as usize);
        }
        &mut self.states[id as usize]
    }

    /// Queues a conversion of every state. That takes constant time, unless [`PENDING_MAX`] conversions are pending.
    pub fn defer(&mut self, stored: &[StoredRule], conversion: Conversion) {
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

    /// Completes the pending conversions of the states that are in use, and empties the others.
    pub fn convert_used(&mut self, stored: &[StoredRule], is_used: impl Fn(u32) -> bool, progress: Progress<'_>) {
        for id in in_steps(0..self.states.len(), progress) {
            self.states[id] = if is_used(id as u32) { self.get(stored, id) } else { State::EMPTY };
        }
        self.abandon();
    }

    /// Keeps the pending conversions valid after `rule` was removed from this index of the stored rules.
    pub fn handle_eviction(&mut self, index: usize, rule: &Rule) {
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
            self.abandon();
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
    use crate::state::features::active::Since;

    fn stored(number: u32, source: &str) -> StoredRule {
        StoredRule { number, since: Since::default(), rule: Rule::check(source.as_bytes(), |_| None).unwrap() }
    }

    #[test]
    fn a_full_backlog_leaves_space_for_the_conversions_that_are_never_refused() {
        let mut firms = States::new(Scope::Firm);
        firms.grow(99, &mut || ());
        let rules = [stored(1, "version 2 state n: number = 1 per firm on day n = n + 1")];
        for count in 1..=12 {
            firms.defer(&rules, Conversion { index: 0, routine: Routine::Reset });
            assert_eq!(firms.has_full_backlog(), count >= 8);
            assert!(firms.states.iter().all(|state| *state == State::EMPTY), "conversion {count}");
        }
        while firms.backlog() != 0 {
            firms.convert_slice(&rules);
        }
        assert!(!firms.has_full_backlog());
    }

    /// Regression: the eviction of a stored rule first converted all firms.
    #[test]
    fn only_slices_convert_states_even_if_their_rule_is_evicted() {
        const FIRMS_MAX: usize = 999;
        let mut firms = States::new(Scope::Firm);
        firms.grow(FIRMS_MAX as u32, &mut || ());
        let mut rules = Vec::new();
        for (index, number) in (1..=4).enumerate() {
            let source = alloc::format!("version 2 state n: number = 1234 per firm on day n = n * 10 + {number}");
            rules.push(stored(number, &source));
            firms.defer(&rules, Conversion { index, routine: Routine::Day(0) });
        }
        for _ in 0..2 {
            firms.handle_eviction(1, &rules.remove(1).rule);
        }
        let mut slices = 0;
        while firms.backlog() != 0 {
            let conversions: usize = firms.converted.iter().copied().map(usize::from).sum();
            assert_eq!(conversions, slices * CONVERSIONS_PER_SLICE);
            firms.convert_slice(&rules);
            slices += 1;
        }
        assert_eq!(slices, (4 * (FIRMS_MAX + 1)).div_ceil(CONVERSIONS_PER_SLICE));
        // Each of the four rules has appended its digit.
        assert_eq!(firms.get(&rules, FIRMS_MAX), rules[0].rule.initial_state(Scope::Firm));
    }
}
