//! The evaluator: straight-line code on registers. Each input, field, literal and operation has its own register.
//!
//! A program runs on 64-bit numbers. If one overflows, it runs again from the start on 512-bit numbers. Both are exact,
//! so the result does not depend on which produced it.

use crate::bank::{Bank, NarrowBank, REGISTERS, Register};
use crate::input::{INPUTS, InputSet};
use crate::number::{Exact, Narrow};
use crate::wide::Wide;
use crate::{FIELDS_MAX, Inputs, Number, RejectCode, SIZE_MAX, State, Verdict};
use alloc::boxed::Box;
use alloc::vec;
use alloc::vec::Vec;
use core::fmt;

/// The register of the first field of the state that a program reads.
pub(crate) const FIRST_FIELD: usize = INPUTS.len();
const FIRST_FREE: usize = FIRST_FIELD + FIELDS_MAX;
const _: () = assert!(FIRST_FREE + SIZE_MAX <= REGISTERS);

#[derive(Clone, Copy, Debug)]
#[repr(u8)]
pub(crate) enum Operator {
    Add,
    Subtract,
    Multiply,
    Negate,
    Abs,
    Min,
    Max,
    Less,
    LessOrEqual,
    Equal,
    NotEqual,
    And,
    Or,
    Not,
    /// The left operand if this register is true, else the right one.
    Select(Register),
    /// Ends the program if the left operand is true.
    Reject(RejectCode),
}

/// `target = left OPERATOR right`. A unary operator ignores `right`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Operation {
    pub operator: Operator,
    pub target: Register,
    pub left: Register,
    pub right: Register,
}

/// A rule's literals, and scratch space. A program writes every other register before it reads it.
#[derive(Clone)]
pub(crate) struct Registers {
    narrow: Box<NarrowBank>,
    /// Only those in use.
    wide: Vec<Wide>,
    has_wide_literal: bool,
}

impl Registers {
    pub fn new() -> Self {
        let narrow = Box::new(NarrowBank::ZEROS);
        Self { narrow, wide: vec![Wide::default(); FIRST_FREE], has_wide_literal: false }
    }

    /// Adds a register with this value; `None` if the rule has reached [`SIZE_MAX`].
    pub fn push(&mut self, value: Number) -> Option<Register> {
        let index = self.wide.len();
        if index == FIRST_FREE + SIZE_MAX {
            return None;
        }
        self.wide.push(Wide::new(value.units(), value.places().into()));
        match Narrow::new(value.units(), value.places()) {
            Some(narrow) => self.narrow.set(index as Register, narrow),
            None => self.has_wide_literal = true,
        }
        Some(index as Register)
    }

    #[inline(always)]
    pub fn load(&mut self, inputs: &Inputs, read: InputSet) {
        inputs.write(&mut self.narrow, read);
    }
}

impl fmt::Debug for Registers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Registers").finish_non_exhaustive()
    }
}

/// A function from a state, and the inputs in the registers, to a verdict and a state.
#[derive(Clone, Debug, Default)]
pub(crate) struct Program {
    pub operations: Vec<Operation>,
    /// The number of fields of the state that it reads.
    pub field_count: usize,
    /// The register of each field of the resulting state.
    pub results: Vec<Register>,
    /// Whether a result can have more places than the state holds.
    pub can_round: bool,
}

impl Program {
    /// Replaces the state if the verdict is to accept.
    #[inline(never)]
    pub fn run(&self, registers: &mut Registers, state: &mut State) -> Verdict {
        if !registers.has_wide_literal
            && let Some(verdict) = self.run_narrow(&mut registers.narrow, state)
        {
            return verdict;
        }
        self.run_wide(registers, state)
    }

    /// `None`, with the state unchanged, if a number does not fit 64 bits or must be rounded to be stored.
    #[inline(always)]
    fn run_narrow(&self, registers: &mut NarrowBank, state: &mut State) -> Option<Verdict> {
        for index in 0..self.field_count.min(FIELDS_MAX) {
            registers.set((FIRST_FIELD + index) as Register, Narrow::new(state.units[index], state.places[index])?);
        }
        let verdict = self.execute(registers)?;
        if verdict == Verdict::Accept {
            let results = self.results.iter().map(|&register| registers.get(register));
            if self.can_round && results.clone().any(|result| result.places > Number::PLACES_MAX.into()) {
                return None;
            }
            for (index, result) in (0..FIELDS_MAX).zip(results) {
                state.units[index] = result.units.into();
                state.places[index] = result.places as u8;
            }
        }
        Some(verdict)
    }

    #[cold]
    #[inline(never)]
    fn run_wide(&self, Registers { narrow, wide, .. }: &mut Registers, state: &mut State) -> Verdict {
        for register in 0..FIRST_FIELD as Register {
            let input = narrow.get(register);
            wide.set(register, Wide::new(input.units.into(), input.places));
        }
        for index in 0..self.field_count {
            wide[FIRST_FIELD + index] = Wide::new(state.units[index], state.places[index].into());
        }
        let verdict = self.execute(wide).expect("no operation on wide numbers fails");
        if verdict == Verdict::Accept {
            for (index, &register) in self.results.iter().enumerate() {
                state.set(index, Bank::get(wide, register).to_number());
            }
        }
        verdict
    }

    /// Both branches of an `if` are calculated: no operation has an effect, and jumps would cost as much as they save.
    #[inline(always)]
    fn execute(&self, bank: &mut impl Bank) -> Option<Verdict> {
        for &Operation { operator, target, left, right } in &self.operations {
            match operator {
                Operator::Add => bank.set(target, bank.get(left).sum(&bank.get(right))?),
                Operator::Subtract => bank.set(target, bank.get(left).difference(&bank.get(right))?),
                Operator::Multiply => bank.set(target, bank.get(left).product(&bank.get(right))?),
                Operator::Abs if !bank.get(left).is_negative() => bank.set(target, bank.get(left)),
                Operator::Abs | Operator::Negate => bank.set(target, bank.get(left).negated()?),
                Operator::Min => {
                    bank.set(target, bank.get(if bank.compare(left, right)?.is_le() { left } else { right }))
                }
                Operator::Max => {
                    bank.set(target, bank.get(if bank.compare(left, right)?.is_ge() { left } else { right }))
                }
                Operator::Less => bank.set_bool(target, bank.compare(left, right)?.is_lt()),
                Operator::LessOrEqual => bank.set_bool(target, bank.compare(left, right)?.is_le()),
                Operator::Equal => bank.set_bool(target, bank.compare(left, right)?.is_eq()),
                Operator::NotEqual => bank.set_bool(target, bank.compare(left, right)?.is_ne()),
                Operator::And => bank.set_bool(target, bank.is_true(left) && bank.is_true(right)),
                Operator::Or => bank.set_bool(target, bank.is_true(left) || bank.is_true(right)),
                Operator::Not => bank.set_bool(target, !bank.is_true(left)),
                Operator::Select(test) => bank.set(target, bank.get(if bank.is_true(test) { left } else { right })),
                Operator::Reject(code) if bank.is_true(left) => return Some(Verdict::Reject(code)),
                Operator::Reject(_) => {}
            }
        }
        Some(Verdict::Accept)
    }
}
