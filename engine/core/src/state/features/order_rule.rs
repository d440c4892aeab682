//! The order rules that operators have defined, and those in force with their states (decisions 0117 and 0175).
//!
//! A rule is in force in a *slot*. Each slot has a feature, whose value is the rule's number, and its own tables of
//! states. The tables always have their full size, so that no deployment allocates or takes a page fault.

use crate::state::features::rule_states::{Conversion, Routine, States};
use crate::state::features::stored_rule::StoredRule;
use crate::state::features::values::RULE_SLOTS;
use crate::table::Progress;
use alloc::boxed::Box;
use alloc::vec::Vec;
use lockstep_record::{FirmId, Locate};
use lockstep_rule::{Inputs, Rule, SIZE_MAX, Scope, State};

/// Maximum number of stored rules.
pub const RULES_MAX: usize = 16;
/// The most operations and literals of all slots together. It is twice the limit of one rule, so that the largest rule
/// can stay in force while its checks move to other rules.
pub const RULE_BUDGET: usize = 2 * SIZE_MAX;

// A slot uses the rule in force, the previous and a planned one, and one rule of the venue can await confirmation. So
// a definition always finds an unused rule to evict.
const _: () = assert!(3 * RULE_SLOTS + 1 < RULES_MAX);

#[derive(Debug)]
pub(crate) struct OrderRules {
    /// Sorted by number. The newest is never evicted, so it has the last number that was assigned.
    pub stored: Vec<StoredRule>,
    pub slots: Box<[Slot; RULE_SLOTS]>,
    /// Derived from the features, so that an order needs no search.
    pub in_force: RulesInForce,
    /// Whether a rule in force has an `on trade` statement.
    pub updates_at_trades: bool,
    /// Whether a state may await a conversion.
    pub is_converting: bool,
    /// Scratch space: the inputs that the trades of one order or auction have in common.
    pub trade: Inputs,
    pub rehearsed: Rehearsed,
}

/// The states of one rule. They have a meaning only while a rule is in force in the slot.
#[derive(Debug)]
pub(crate) struct Slot {
    /// The index of the stored rule.
    pub in_force: Option<usize>,
    /// By locate. The entry of a free locate has no meaning.
    pub instruments: States,
    /// By firm id. An entry has a meaning only for a defined firm, and if the rule has fields for firms.
    pub firms: States,
    /// Scratch space: the states of an order's instrument and firm, in case a later rule rejects it.
    pub before_order: [State; 2],
}

/// The rules in force, in the order in which they decide: the unnamed rule, and then the others by name.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct RulesInForce {
    /// The slot, and the index of the stored rule.
    entries: [(u8, u8); RULE_SLOTS],
    count: u8,
}

/// What a rehearsal has changed outside the log. It is empty in a node.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Rehearsed {
    /// The number of a stored rule that no record has defined.
    pub rule: Option<u32>,
    /// The slot in which another rule is in force than the log says.
    pub slot: Option<usize>,
}

impl RulesInForce {
    #[inline(always)]
    pub fn count(self) -> usize {
        self.count.into()
    }

    /// Each rule's slot, and its index among the stored rules.
    #[inline(always)]
    pub fn iter(self) -> impl Iterator<Item = (usize, usize)> {
        let entries = self.entries.into_iter().take(self.count());
        entries.map(|(slot, index)| (usize::from(slot), usize::from(index)))
    }
}

impl Default for OrderRules {
    fn default() -> Self {
        let slot = |_| Slot {
            in_force: None,
            instruments: States::new(Scope::Instrument),
            firms: States::new(Scope::Firm),
            before_order: [State::EMPTY; 2],
        };
        Self {
            stored: Vec::new(),
            slots: Box::new(core::array::from_fn(slot)),
            in_force: RulesInForce::default(),
            updates_at_trades: false,
            is_converting: false,
            trade: Inputs::default(),
            rehearsed: Rehearsed::default(),
        }
    }
}

impl OrderRules {
    pub fn grow(&mut self, instruments_max: u32, firms_max: u32, progress: Progress<'_>) {
        for slot in &mut *self.slots {
            slot.instruments.grow(instruments_max, progress);
            slot.firms.grow(firms_max, progress);
        }
    }

    pub fn index_of(&self, number: u32) -> Option<usize> {
        self.stored.iter().position(|stored| stored.number == number)
    }

    pub fn find(&self, number: u32) -> Option<&Rule> {
        self.index_of(number).map(|index| &self.stored[index].rule)
    }

    pub fn rule_in(&self, slot: usize) -> Option<&StoredRule> {
        self.slots[slot].in_force.map(|index| &self.stored[index])
    }

    /// Derives the fields that follow from the number of the rule in each slot.
    pub fn set_in_force(&mut self, numbers: [u32; RULE_SLOTS]) {
        let mut in_force = RulesInForce::default();
        for (slot, number) in numbers.into_iter().enumerate() {
            self.slots[slot].in_force = self.index_of(number);
            if let Some(index) = self.slots[slot].in_force {
                in_force.entries[usize::from(in_force.count)] = (slot as u8, index as u8);
                in_force.count += 1;
            }
        }
        let name = |&(_, index): &(u8, u8)| self.stored[usize::from(index)].rule.name();
        in_force.entries[..in_force.count.into()].sort_unstable_by_key(name);
        self.in_force = in_force;
        let updates = |rule: &Rule| Scope::ALL.into_iter().any(|scope| rule.updates_at_trade(scope));
        self.updates_at_trades = in_force.iter().any(|(_, index)| updates(&self.stored[index].rule));
    }

    /// Removes the stored rules for which `is_removed` holds. The rules in force must stay.
    pub fn remove(&mut self, is_removed: impl Fn(&StoredRule) -> bool) {
        let numbers = core::array::from_fn(|slot| self.rule_in(slot).map_or(0, |stored| stored.number));
        while let Some(index) = self.stored.iter().position(&is_removed) {
            let removed = self.stored.remove(index);
            assert!(!numbers.contains(&removed.number), "a rule in force is removed");
            tables(&mut self.slots).for_each(|states| states.handle_eviction(index, &removed.rule));
        }
        self.set_in_force(numbers);
    }

    /// Queues a conversion of a slot's states in one scope.
    pub fn defer(&mut self, slot: usize, scope: Scope, conversion: Conversion) {
        self.slots[slot].states_mut(scope).defer(&self.stored, conversion);
        self.is_converting = true;
    }

    /// Converts a few states of the table with the longest backlog, which is the closest to a forced conversion.
    #[cold]
    pub fn convert_slice(&mut self) {
        let longest = tables(&mut self.slots).max_by_key(|states| states.backlog());
        if let Some(states) = longest.filter(|states| states.backlog() != 0) {
            states.convert_slice(&self.stored);
        }
        self.update_is_converting();
    }

    pub fn update_is_converting(&mut self) {
        self.is_converting = tables(&mut self.slots).any(|states| states.backlog() != 0);
    }

    /// An instrument's state, if a rule is in force in the slot.
    pub fn state(&self, slot: usize, id: Locate) -> Option<State> {
        self.rule_in(slot).map(|_| self.slots[slot].instruments.get(&self.stored, id.0 as usize))
    }

    /// A defined firm's state, if the rule in the slot has fields for firms.
    pub fn firm_state(&self, slot: usize, firm: FirmId) -> Option<State> {
        let has_fields = !self.rule_in(slot)?.rule.schemas()[Scope::Firm].is_empty();
        has_fields.then(|| self.slots[slot].firms.get(&self.stored, firm.0 as usize))
    }

    /// Gives a newly listed instrument, by its locate, or a new firm the initial state of every rule.
    pub fn reset_states(&mut self, scope: Scope, id: u32) {
        for (slot, index) in self.in_force.iter() {
            *self.slots[slot].states_mut(scope).get_mut(&self.stored, id) =
                self.stored[index].rule.initial_state(scope);
        }
    }

    /// What turns a slot's states into those of the rule at index `to`. `None` if that rule is in force there.
    pub fn conversion_to(&self, slot: usize, to: usize) -> Option<Conversion> {
        let upgrades = |new: usize, old: usize| self.stored[new].rule.upgrades() == Some(self.stored[old].number);
        match self.slots[slot].in_force {
            Some(from) if from == to => None,
            Some(from) if upgrades(to, from) => Some(Conversion { index: to, routine: Routine::Migrate }),
            Some(from) if upgrades(from, to) => Some(Conversion { index: from, routine: Routine::Revert }),
            _ => Some(Conversion { index: to, routine: Routine::Reset }),
        }
    }
}

impl Slot {
    pub fn states_mut(&mut self, scope: Scope) -> &mut States {
        match scope {
            Scope::Instrument => &mut self.instruments,
            Scope::Firm => &mut self.firms,
        }
    }
}

fn tables(slots: &mut [Slot; RULE_SLOTS]) -> impl Iterator<Item = &mut States> {
    slots.iter_mut().flat_map(|slot| [&mut slot.instruments, &mut slot.firms])
}
