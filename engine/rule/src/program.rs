//! The evaluator: straight-line code on registers. Each input, field, literal and operation has its own register.
//!
//! A program runs on 64-bit numbers. If one overflows, it runs again from the start on 512-bit numbers. Both are exact,
//! so the result does not depend on which produced it.

use crate::bank::{Bank, NarrowBank, REGISTERS, Register};
use crate::input::{INPUTS, InputSet};
use crate::number::{Exact, Narrow};
use crate::state::Field;
use crate::wide::Wide;
use crate::{FIELDS_MAX, Inputs, Number, RejectCode, SIZE_MAX, State, Verdict};
use alloc::boxed::Box;
use alloc::vec;
use alloc::vec::Vec;
use core::fmt;

/// The register of the first field of the states that a program reads.
const FIRST_FIELD: usize = INPUTS.len();
const FIRST_FREE: usize = FIRST_FIELD + 2 * FIELDS_MAX;
const _: () = assert!(FIRST_FREE + SIZE_MAX <= REGISTERS);

/// An instrument's state and a firm's, by `Scope`.
pub(crate) type States<'a> = [&'a mut State; 2];

impl Field {
    #[inline(always)]
    pub fn register(self) -> Register {
        (FIRST_FIELD + self.scope as usize * FIELDS_MAX) as Register + self.index
    }

    /// The field's index in its state. The remainder changes nothing, but saves a bounds check.
    #[inline(always)]
    fn position(self) -> usize {
        usize::from(self.index) % FIELDS_MAX
    }
}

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
    pub narrow: Box<NarrowBank>,
    pub wide: WideLiterals,
}

/// The first values of the 512-bit registers that are in use.
#[derive(Clone)]
pub(crate) struct WideLiterals {
    values: Vec<Wide>,
    /// Whether a literal does not fit 64 bits.
    are_needed: bool,
}

impl Registers {
    pub fn new() -> Self {
        let narrow = Box::new(NarrowBank::ZEROS);
        Self { narrow, wide: WideLiterals { values: vec![Wide::default(); FIRST_FREE], are_needed: false } }
    }

    /// The number of operations and literals.
    pub fn used(&self) -> usize {
        self.wide.values.len() - FIRST_FREE
    }

    /// Adds a register with this value; `None` if the rule has reached [`SIZE_MAX`].
    pub fn push(&mut self, value: Number) -> Option<Register> {
        let index = self.wide.values.len();
        if index == FIRST_FREE + SIZE_MAX {
            return None;
        }
        self.wide.values.push(Wide::new(value.units(), value.places().into()));
        match Narrow::new(value.units(), value.places()) {
            Some(narrow) => self.narrow.set(index as Register, narrow),
            None => self.wide.are_needed = true,
        }
        Some(index as Register)
    }
}

impl fmt::Debug for Registers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Registers").finish_non_exhaustive()
    }
}

/// A function from inputs and states to a verdict and states.
#[derive(Clone, Debug, Default)]
pub(crate) struct Program {
    pub inputs: InputSet,
    pub reads: Vec<Field>,
    pub operations: Vec<Operation>,
    /// The fields that it changes, each with the register of its new value.
    pub writes: Vec<(Field, Register)>,
    /// Whether a result can have more places than the state holds.
    pub can_round: bool,
}

impl Program {
    /// Changes the states if the verdict is to accept.
    #[inline(never)]
    pub fn run(
        &self,
        narrow: &mut NarrowBank,
        wide: &WideLiterals,
        inputs: &Inputs,
        states: &mut States<'_>,
    ) -> Verdict {
        if self.inputs != 0 {
            inputs.write(narrow, self.inputs);
        }
        if !wide.are_needed
            && let Some(verdict) = self.run_narrow(narrow, states)
        {
            return verdict;
        }
        self.run_wide(narrow, wide, states)
    }

    /// `None`, with the states unchanged, if a number does not fit 64 bits or must be rounded to be stored.
    #[inline(always)]
    fn run_narrow(&self, registers: &mut NarrowBank, states: &mut States<'_>) -> Option<Verdict> {
        for field in &self.reads {
            let state = &states[field.scope as usize];
            registers
                .set(field.register(), Narrow::new(state.units[field.position()], state.places[field.position()])?);
        }
        let verdict = self.execute(registers)?;
        if verdict == Verdict::Accept {
            let needs_rounding = |&(_, register): &_| registers.get(register).places > Number::PLACES_MAX.into();
            if self.can_round && self.writes.iter().any(needs_rounding) {
                return None;
            }
            for &(field, register) in &self.writes {
                let result = registers.get(register);
                let state = &mut states[field.scope as usize];
                state.units[field.position()] = result.units.into();
                state.places[field.position()] = result.places as u8;
            }
        }
        Some(verdict)
    }

    #[cold]
    #[inline(never)]
    fn run_wide(&self, narrow: &NarrowBank, literals: &WideLiterals, states: &mut States<'_>) -> Verdict {
        let wide = &mut [Wide::default(); REGISTERS];
        wide[..literals.values.len()].copy_from_slice(&literals.values);
        for register in 0..FIRST_FIELD as Register {
            let input = narrow.get(register);
            wide.set(register, Wide::new(input.units.into(), input.places));
        }
        for field in &self.reads {
            let state = &states[field.scope as usize];
            wide.set(field.register(), Wide::new(state.units[field.position()], state.places[field.position()].into()));
        }
        let verdict = self.execute(wide).expect("no operation on wide numbers fails");
        if verdict == Verdict::Accept {
            for &(field, register) in &self.writes {
                states[field.scope as usize].set(field.position(), Bank::get(wide, register).to_number());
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
