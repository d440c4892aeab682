//! The language of order rules: its type checker and its evaluator (`docs/reference/rule-language.md`, decision 0116).
//!
//! A rule is a state machine, `input → state → (verdict, state)`. [`Rule::check`] refuses any source that could fail,
//! overflow or read an absent price, so evaluation and migration are total. They never allocate.
//!
//! Every node checks and evaluates a rule from the log. So what a released [`LANGUAGE_VERSION`] accepts, refuses and
//! computes must never change; `tests/golden` freezes it.

#![no_std]
#![forbid(unsafe_code)]

extern crate alloc;

mod bank;
mod error;
mod expression;
mod input;
mod lexer;
mod number;
mod program;
mod state;
mod statement;
mod wide;

pub use error::{Error, Problem};
pub use input::Inputs;
pub use number::Number;
pub use state::{Schema, State, Type, Value};

use alloc::string::String;
use input::{InputSet, QUOTES};
use program::{Operator, Program, Registers};

/// The version of the language, which the log records with each rule.
pub const LANGUAGE_VERSION: u16 = 1;
/// The longest source, in bytes.
pub const SOURCE_BYTES_MAX: usize = 3584;
/// The most operations and literals of a rule, including its migrations. Each `reject` is an operation.
pub const SIZE_MAX: usize = 200;
/// The deepest nesting of an expression. It bounds the checker's recursion.
pub const DEPTH_MAX: usize = 32;
/// The most state fields of a rule.
pub const FIELDS_MAX: usize = 4;
/// The longest name, in bytes.
pub const NAME_BYTES_MAX: usize = 32;

/// A checked rule.
///
/// Evaluation and migration take `&mut self` only for scratch registers: no result depends on an earlier call.
#[derive(Clone, Debug)]
pub struct Rule {
    source: String,
    schema: Schema,
    initial_state: State,
    upgrades: Option<(u32, Schema)>,
    inputs_read: InputSet,
    registers: Registers,
    order: Program,
    migration: Program,
    reversion: Program,
}

impl Rule {
    /// Checks any bytes as a rule of [`LANGUAGE_VERSION`], and returns the first error.
    ///
    /// If the source begins with `upgrades N`, `schema_of(N)` must return the schema of that rule, or `None` if there
    /// is no such rule.
    pub fn check(source: &[u8], schema_of: impl FnOnce(u32) -> Option<Schema>) -> Result<Self, Error> {
        statement::check(source, schema_of).map_err(|fault| Error::locate(fault, source))
    }

    /// The text that was checked.
    pub fn source(&self) -> &str {
        &self.source
    }

    /// The names and types of the state fields.
    pub fn schema(&self) -> &Schema {
        &self.schema
    }

    /// The state of an instrument for which nothing is migrated.
    pub fn initial_state(&self) -> State {
        self.initial_state
    }

    /// The number in `upgrades N`.
    pub fn upgrades(&self) -> Option<u32> {
        self.upgrades.map(|(number, _)| number)
    }

    /// The schema that the migrations were checked against. A snapshot stores it with the source, so that the rule can
    /// be checked again after the upgraded rule is gone.
    pub fn upgraded_schema(&self) -> Option<&Schema> {
        self.upgrades.as_ref().map(|(_, schema)| schema)
    }

    /// If false, [`Inputs::bid`] and [`Inputs::ask`] have no effect, and the caller need not look them up.
    #[inline]
    pub fn reads_quotes(&self) -> bool {
        self.inputs_read & QUOTES != 0
    }

    /// Whether a `reject` statement has this code.
    pub fn can_reject(&self, code: RejectCode) -> bool {
        self.order.operations.iter().any(|operation| matches!(operation.operator, Operator::Reject(it) if it == code))
    }

    /// Decides on an order. `state` is that of the order's instrument; it advances only if the order is accepted. So
    /// call this after every other check, or pass a copy.
    #[inline(always)]
    pub fn evaluate(&mut self, inputs: &Inputs, state: &mut State) -> Verdict {
        self.registers.load(inputs, self.inputs_read);
        self.order.run(&mut self.registers, state)
    }

    /// Converts a state of the upgraded rule into one of this rule. Without `upgrades`, the result is the initial
    /// state.
    pub fn migrate(&mut self, mut state: State) -> State {
        self.migration.run(&mut self.registers, &mut state);
        state.truncated(self.schema.len())
    }

    /// Converts a state of this rule into one of the upgraded rule. Without `upgrades`, the result is [`State::EMPTY`].
    pub fn revert(&mut self, mut state: State) -> State {
        self.reversion.run(&mut self.registers, &mut state);
        state.truncated(self.upgraded_schema().map_or(0, Schema::len))
    }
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
