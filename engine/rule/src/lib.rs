//! The language of order rules: its type checker and its evaluator (`docs/reference/rule-language.md`, decision 0116).
//!
//! A rule is a state machine, `input → state → (verdict, state)`. [`Rule::check`] refuses any source that could fail,
//! overflow or read an absent price, so evaluation and migration are total. They never allocate.
//!
//! Every node checks and evaluates a rule from the log. So what a released [`Version`] accepts, refuses and computes
//! must never change; `tests/golden` freezes it.

#![no_std]
#![forbid(unsafe_code)]

extern crate alloc;

mod assignment;
mod bank;
mod error;
mod expression;
mod input;
mod lexer;
mod number;
mod program;
mod routine;
mod state;
mod statement;
mod wide;

pub use error::{Error, Problem};
pub use input::Inputs;
pub use number::Number;
pub use state::{Schema, Schemas, Scope, State, Type, Value};

use alloc::string::String;
use alloc::vec::Vec;

use input::QUOTES;
use program::{Operator, Program, Registers, States};
use routine::Routine;

/// The version of the language, which the log records with each rule. A source without `version` has the first.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u16)]
pub enum Version {
    /// State for each instrument, which only orders change.
    One = 1,
    /// Adds inputs, state for each firm, and updates at a trade and at a new day (decision 0137).
    Two = 2,
    /// Version 2 with a name. Its source begins with `rule NAME` instead of `version 2` (decision 0175).
    Three = 3,
}

/// The longest source, in bytes.
pub const SOURCE_BYTES_MAX: usize = 3584;
/// The most operations and literals of a rule, including its migrations. Each `reject` is an operation.
pub const SIZE_MAX: usize = 200;
/// The deepest nesting of an expression. It bounds the checker's recursion.
pub const DEPTH_MAX: usize = 32;
/// The most state fields of a rule in each [`Scope`].
pub const FIELDS_MAX: usize = 4;
/// The longest name, in bytes.
pub const NAME_BYTES_MAX: usize = 32;

/// A checked rule. Methods take `&mut self` only for scratch registers: no result depends on an earlier call.
#[derive(Clone, Debug)]
pub struct Rule {
    source: String,
    name: Option<String>,
    version: Version,
    schemas: Schemas,
    initial_states: [State; 2],
    upgrades: Option<(u32, Schemas)>,
    names: Vec<(Scope, String)>,
    registers: Registers,
    programs: [Program; Routine::COUNT],
}

impl Rule {
    /// Checks any bytes as a rule, and returns the first error.
    ///
    /// If the source has `upgrades N`, `schemas_of(N)` must return the schemas of that rule, or `None` if there is no
    /// such rule.
    pub fn check(source: &[u8], schemas_of: impl FnOnce(u32) -> Option<Schemas>) -> Result<Self, Error> {
        statement::check(source, schemas_of).map_err(|fault| Error::locate(fault, source))
    }

    /// The text that was checked.
    pub fn source(&self) -> &str {
        &self.source
    }

    /// The source with `upgrades N` inserted where the language wants it, on an existing line. `None` if it has one.
    pub fn source_upgrading(&self, number: u32) -> Option<String> {
        if self.upgrades.is_some() {
            return None;
        }
        let mut tokens = lexer::Lexer::new(&self.source).ok()?;
        if self.version != Version::One {
            // The two tokens of `version 2` or `rule NAME` must stay first.
            tokens.take().ok()?;
            tokens.take().ok()?;
        }
        let (before, rest) = self.source.split_at(tokens.next.span.start);
        Some(alloc::format!("{before}upgrades {number} {rest}"))
    }

    /// The name in `rule NAME`: at most [`NAME_BYTES_MAX`] ASCII letters, digits and `_`.
    pub fn name(&self) -> Option<&str> {
        self.name.as_deref()
    }

    /// The number of operations and literals, including those of migrations; at most [`SIZE_MAX`].
    pub fn size(&self) -> usize {
        self.registers.used()
    }

    /// The version that the source declares.
    pub fn version(&self) -> Version {
        self.version
    }

    /// The names and types of the state fields.
    #[inline]
    pub fn schemas(&self) -> &Schemas {
        &self.schemas
    }

    /// The state of an instrument or firm for which nothing is migrated.
    pub fn initial_state(&self, scope: Scope) -> State {
        self.initial_states[scope as usize]
    }

    /// The number in `upgrades N`.
    pub fn upgrades(&self) -> Option<u32> {
        self.upgrades.map(|(number, _)| number)
    }

    /// The schemas that the migrations were checked against. A snapshot stores them with the source, so that the rule
    /// can be checked again after the upgraded rule is gone.
    pub fn upgraded_schemas(&self) -> Option<&Schemas> {
        self.upgrades.as_ref().map(|(_, schemas)| schemas)
    }

    /// The texts that the rule compares with `symbol`, or with `firm`.
    pub fn names(&self, scope: Scope) -> impl Iterator<Item = &str> {
        self.names.iter().filter(move |name| name.0 == scope).map(|name| name.1.as_str())
    }

    /// If false, [`Inputs::bid`] and [`Inputs::ask`] have no effect, and the caller need not look them up.
    #[inline]
    pub fn reads_quotes(&self) -> bool {
        self.program(Routine::Order).inputs & QUOTES != 0
    }

    /// Whether the rule has an `on trade` statement for this scope.
    #[inline]
    pub fn updates_at_trade(&self, scope: Scope) -> bool {
        !self.program(Routine::Trade(scope)).writes.is_empty()
    }

    /// Whether the rule has an `on day` statement for this scope.
    pub fn updates_at_day(&self, scope: Scope) -> bool {
        !self.program(Routine::Day(scope)).writes.is_empty()
    }

    /// Whether a `reject` statement has this code.
    pub fn can_reject(&self, code: RejectCode) -> bool {
        let mut operations = self.program(Routine::Order).operations.iter();
        operations.any(|operation| matches!(operation.operator, Operator::Reject(it) if it == code))
    }

    /// Decides on an order. The states of its instrument and its firm advance only if it is accepted. So call this
    /// after every other check, or pass copies.
    #[inline(always)]
    pub fn evaluate(&mut self, inputs: &Inputs, instrument: &mut State, firm: &mut State) -> Verdict {
        let Registers { narrow, wide } = &mut self.registers;
        self.programs[Routine::Order.index()].run(narrow, wide, inputs, &mut [instrument, firm])
    }

    /// Runs the `on trade` statements of one scope. [`Inputs::price`] must be present.
    #[inline]
    pub fn update_at_trade(&mut self, scope: Scope, inputs: &Inputs, state: &mut State) {
        let Registers { narrow, wide } = &mut self.registers;
        self.programs[Routine::Trade(scope).index()].run(
            narrow,
            wide,
            inputs,
            &mut only(scope, state, &mut State::default()),
        );
    }

    /// Runs the `on day` statements of one scope.
    pub fn update_at_day(&self, scope: Scope, inputs: &Inputs, state: &mut State) {
        self.run(Routine::Day(scope), scope, inputs, state);
    }

    /// Converts a state of the upgraded rule into one of this rule. Without `upgrades`, the result is the initial
    /// state.
    pub fn migrate(&self, scope: Scope, mut state: State) -> State {
        self.run(Routine::Migration(scope), scope, &Inputs::default(), &mut state);
        state.truncated(self.schemas[scope].len())
    }

    /// Converts a state of this rule into one of the upgraded rule. Without `upgrades`, the result is [`State::EMPTY`].
    pub fn revert(&self, scope: Scope, mut state: State) -> State {
        self.run(Routine::Reversion(scope), scope, &Inputs::default(), &mut state);
        state.truncated(self.upgraded_schemas().map_or(0, |schemas| schemas[scope].len()))
    }

    /// The fields of the upgraded rule that [`Self::migrate`] neither keeps nor reads, so that their values are lost.
    pub fn lost_by_migration(&self) -> Vec<&str> {
        self.upgraded_schemas().map_or_else(Vec::new, |old| self.unread(old, &self.schemas, Routine::Migration))
    }

    /// The fields of this rule that [`Self::revert`] neither keeps nor reads. Empty without `upgrades`.
    pub fn lost_by_revert(&self) -> Vec<&str> {
        self.upgraded_schemas().map_or_else(Vec::new, |old| self.unread(&self.schemas, old, Routine::Reversion))
    }

    /// The fields of `from` that a conversion does not read, unless `to` has them too. Such a field is overwritten by a
    /// statement that names it, which is no accident.
    fn unread<'a>(&self, from: &'a Schemas, to: &Schemas, conversion: fn(Scope) -> Routine) -> Vec<&'a str> {
        let fields = Scope::ALL.into_iter().flat_map(|scope| from.fields(scope));
        let lost = fields.filter(|(name, field)| {
            let is_kept = to.find_in(field.scope, name).is_some_and(|same| same.kind == field.kind);
            !is_kept && !self.program(conversion(field.scope)).reads.contains(field)
        });
        lost.map(|(name, _)| name).collect()
    }

    /// Returns `state` with the new values in `assignments`, which is one or more `FIELD=LITERAL`, separated by spaces.
    ///
    /// # Errors
    /// A field is not one of this rule in `scope` or is repeated, or a literal does not have its field's type.
    pub fn assigned(&self, scope: Scope, state: State, assignments: &[u8]) -> Result<State, Error> {
        assignment::apply(&self.schemas, scope, state, assignments).map_err(|fault| Error::locate(fault, assignments))
    }

    #[inline(always)]
    fn program(&self, routine: Routine) -> &Program {
        &self.programs[routine.index()]
    }

    /// Runs a routine on a copy of the registers, because a snapshot converts states through a shared reference.
    fn run(&self, routine: Routine, scope: Scope, inputs: &Inputs, state: &mut State) {
        let narrow = &mut (*self.registers.narrow).clone();
        self.program(routine).run(narrow, &self.registers.wide, inputs, &mut only(scope, state, &mut State::default()));
    }
}

/// The states for a program of one scope.
#[inline(always)]
fn only<'a>(scope: Scope, state: &'a mut State, unused: &'a mut State) -> States<'a> {
    if scope == Scope::Instrument { [state, unused] } else { [unused, state] }
}

/// Everything else follows from these two, or is scratch space.
impl PartialEq for Rule {
    fn eq(&self, other: &Self) -> bool {
        self.source == other.source && self.upgrades == other.upgrades
    }
}

impl Eq for Rule {}

/// A rule's decision on an order.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Verdict {
    /// No `reject` statement applies.
    Accept,
    /// The code of the first `reject` statement that applies.
    Reject(RejectCode),
}

/// The reasons that a rule can give. The value is the OUCH reject code; no built-in check sends one of them.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u8)]
pub enum RejectCode {
    /// Fat Finger.
    FatFinger = 0x06,
    /// Risk: Restricted Stock.
    Restricted = 0x22,
    /// Risk: Short Sell Restricted.
    ShortSale = 0x23,
    /// Risk: Symbol Message Rate Restriction.
    MessageRate = 0x28,
    /// Risk: Market Order Not Allowed.
    MarketOrder = 0x2C,
}

impl RejectCode {
    /// Every code, in ascending order.
    pub const ALL: [Self; 5] =
        [Self::FatFinger, Self::Restricted, Self::ShortSale, Self::MessageRate, Self::MarketOrder];

    /// The word after `reject`.
    pub const fn name(self) -> &'static str {
        match self {
            Self::FatFinger => "fat_finger",
            Self::Restricted => "restricted",
            Self::ShortSale => "short_sale",
            Self::MessageRate => "message_rate",
            Self::MarketOrder => "market_order",
        }
    }
}
