//! Parses an expression, checks it and emits its operations, in one pass.
//!
//! Besides its type, the checker infers a [`Bound`], which rules out overflow, and the prices that it reads without
//! having tested that they are present.

use crate::bank::Register;
use crate::error::{Fault, Span};
use crate::input::{FIRM, INPUTS, INPUTS_OF_VERSION_1, Input, PriceSet, SYMBOL};
use crate::lexer::{Kind, Lexer, Token};
use crate::number::Bound;
use crate::program::{Operation, Operator, Program, Registers};
use crate::routine::Routine;
use crate::state::Field;
use crate::{DEPTH_MAX, Number, Problem, Schemas, Scope, Type, Version};
use alloc::string::String;
use alloc::vec::Vec;

const KEYWORDS: [&str; 21] = [
    "abs", "and", "bool", "else", "false", "if", "let", "max", "migrate", "min", "next", "not", "number", "old", "or",
    "reject", "revert", "state", "then", "true", "upgrades",
];

/// From the weakest to the strongest.
#[derive(Clone, Copy, PartialEq, PartialOrd)]
enum Precedence {
    Lowest,
    Or,
    And,
    Comparison,
    Sum,
    Product,
}

/// A checked expression.
#[derive(Clone, Copy)]
pub(crate) struct Term {
    pub register: Register,
    pub kind: Type,
    pub span: Span,
    pub bound: Bound,
    /// The value is meaningful only if these prices are present.
    pub needs: PriceSet,
    /// These prices are present if the value is true.
    if_true: PriceSet,
    /// These prices are present if the value is false.
    pub if_false: PriceSet,
}

impl Term {
    fn new(register: Register, kind: Type, bound: Bound, span: Span) -> Self {
        Self { register, kind, span, bound, needs: 0, if_true: 0, if_false: 0 }
    }

    pub fn of_type(self, expected: Type) -> Result<Self, Fault> {
        if self.kind == expected { Ok(self) } else { Err((self.span, Problem::Mismatch(expected, self.kind))) }
    }
}

/// The state of the pass over one source.
pub(crate) struct Checker<'a> {
    pub tokens: Lexer<'a>,
    pub version: Version,
    pub schemas: Schemas,
    /// The schemas of the upgraded rule.
    pub old_schemas: Schemas,
    pub lets: Vec<(&'a str, Term)>,
    /// The program of the current statement.
    pub routine: Routine,
    /// By [`Routine::index`].
    pub programs: [Program; Routine::COUNT],
    pub registers: Registers,
    /// The text literals, without their quotes.
    texts: Vec<(Register, &'a str)>,
    /// The texts that are compared with `symbol` or `firm`.
    pub names: Vec<(Scope, String)>,
    depth: usize,
}

impl<'a> Checker<'a> {
    pub fn new(tokens: Lexer<'a>, version: Version, old_schemas: Schemas) -> Self {
        Self {
            tokens,
            version,
            schemas: Schemas::default(),
            old_schemas,
            lets: Vec::new(),
            routine: Routine::Order,
            programs: Default::default(),
            registers: Registers::new(),
            texts: Vec::new(),
            names: Vec::new(),
            depth: 0,
        }
    }

    pub fn program(&mut self) -> &mut Program {
        &mut self.programs[self.routine.index()]
    }

    /// The inputs of this version. The name of a later one is free for a declaration.
    fn inputs(&self) -> &'static [(&'static str, Input)] {
        if self.version == Version::One { &INPUTS[..INPUTS_OF_VERSION_1] } else { &INPUTS }
    }

    pub fn expression(&mut self) -> Result<Term, Fault> {
        self.stronger_than(Precedence::Lowest)
    }

    /// All recursion passes through here.
    fn stronger_than(&mut self, weakest: Precedence) -> Result<Term, Fault> {
        if self.depth == DEPTH_MAX {
            return Err((self.tokens.next.span, Problem::TooDeep));
        }
        self.depth += 1;
        let mut left = self.operand()?;
        while let Some((operator, precedence)) = infix(self.tokens.next.text).filter(|infix| infix.1 > weakest) {
            let is_mirrored = self.tokens.take()?.text.starts_with('>');
            let right = self.stronger_than(precedence)?;
            left = self.binary(operator, left, right, is_mirrored)?;
        }
        self.depth -= 1;
        Ok(left)
    }

    fn operand(&mut self) -> Result<Term, Fault> {
        let token = self.tokens.take()?;
        match (token.kind, token.text) {
            (Kind::Number(number), _) => self.literal(number, Type::Number, token.span),
            (Kind::Text(bytes), quoted) => {
                let term = self.literal(Number::trimmed(bytes.into(), 0), Type::Text, token.span)?;
                self.texts.push((term.register, &quoted[1..quoted.len() - 1]));
                Ok(term)
            }
            (_, "true" | "false") => self.literal((token.text == "true").into(), Type::Bool, token.span),
            (_, "(") => {
                let inner = self.expression()?;
                Ok(Term { span: token.span.to(self.tokens.expect(")")?.span), ..inner })
            }
            (_, "-") => {
                let inner = self.stronger_than(Precedence::Product)?.of_type(Type::Number)?;
                self.unary(Operator::Negate, Term { span: token.span.to(inner.span), ..inner })
            }
            (_, "not") => {
                let inner = self.stronger_than(Precedence::And)?.of_type(Type::Bool)?;
                let span = token.span.to(inner.span);
                let if_true = inner.if_false;
                let if_false = inner.if_true;
                self.unary(Operator::Not, Term { span, if_true, if_false, ..inner })
            }
            (_, "if") => self.conditional(token.span),
            (_, "abs" | "min" | "max") => self.call(token),
            (_, "old") => self.old_field(token),
            (Kind::Word, name) if !KEYWORDS.contains(&name) => self.name(token),
            _ => Err(token.instead_of("an expression")),
        }
    }

    fn conditional(&mut self, start: Span) -> Result<Term, Fault> {
        let condition = self.expression()?.of_type(Type::Bool)?;
        self.tokens.expect("then")?;
        let yes = self.expression()?;
        self.tokens.expect("else")?;
        let no = self.expression()?.of_type(yes.kind)?;
        let span = start.to(no.span);
        let register = self.emit(Operator::Select(condition.register), yes.register, no.register, span)?;
        let needs = condition.needs | (yes.needs & !condition.if_true) | (no.needs & !condition.if_false);
        fitting(Term { needs, ..Term::new(register, yes.kind, yes.bound.either(no.bound), span) })
    }

    fn call(&mut self, function: Token<'_>) -> Result<Term, Fault> {
        self.tokens.expect("(")?;
        let first = self.expression()?.of_type(Type::Number)?;
        let result = if function.text == "abs" {
            self.unary(Operator::Abs, first)?
        } else {
            self.tokens.expect(",")?;
            let second = self.expression()?;
            self.binary(if function.text == "min" { Operator::Min } else { Operator::Max }, first, second, false)?
        };
        Ok(Term { span: function.span.to(self.tokens.expect(")")?.span), ..result })
    }

    fn old_field(&mut self, old: Token<'_>) -> Result<Term, Fault> {
        let Routine::Migration(scope) = self.routine else {
            return Err(old.fault(Problem::OutOfScope));
        };
        self.tokens.expect(".")?;
        let name = self.tokens.word("a state field")?;
        let field = self.old_schemas.find(name.text).ok_or_else(|| name.fault(Problem::UnknownOldField))?;
        if field.scope != scope {
            return Err(name.fault(Problem::OtherScope));
        }
        Ok(self.read(field, old.span.to(name.span)))
    }

    /// Makes the current program read a field.
    pub fn read(&mut self, field: Field, span: Span) -> Term {
        if !self.program().reads.contains(&field) {
            self.program().reads.push(field);
        }
        let bound = if field.kind == Type::Number { Bound::STATE } else { Bound::NONE };
        Term::new(field.register(), field.kind, bound, span)
    }

    fn name(&mut self, name: Token<'_>) -> Result<Term, Fault> {
        match (self.routine, self.schemas.find(name.text)) {
            (routine, Some(field)) if routine.reads_fields(field.scope) => return Ok(self.read(field, name.span)),
            (Routine::Migration(_), _) | (Routine::Reversion(_), None) => return Err(name.fault(Problem::OutOfScope)),
            (_, Some(_)) => return Err(name.fault(Problem::OtherScope)),
            (_, None) => {}
        }
        let readable = self.routine.inputs();
        let unreadable = || (name.span, Problem::NotInUpdate(name.text.into(), readable));
        if let Some(&(_, term)) = self.lets.iter().find(|(text, _)| *text == name.text) {
            return if self.routine == Routine::Order {
                Ok(Term { span: name.span, ..term })
            } else {
                Err(unreadable())
            };
        }
        let index = self.inputs().iter().position(|input| input.0 == name.text);
        let index = index.ok_or_else(|| name.fault(Problem::UnknownName))?;
        if readable & 1 << index == 0 {
            return Err(unreadable());
        }
        let term = |kind, bound| Term::new(index as Register, kind, bound, name.span);
        self.program().inputs |= 1 << index;
        Ok(match INPUTS[index].1 {
            Input::Price(needs) => Term { needs, ..term(Type::Number, Bound::PRICE) },
            Input::Present(if_true) => Term { if_true, ..term(Type::Bool, Bound::NONE) },
            Input::Absent(if_false) => Term { if_false, ..term(Type::Bool, Bound::NONE) },
            Input::Number(bound) => term(Type::Number, bound),
            Input::Other(kind) => term(kind, Bound::NONE),
        })
    }

    /// Takes the name of a declaration. Names are never shadowed.
    pub fn new_name(&mut self) -> Result<Token<'a>, Fault> {
        let name = self.tokens.word("a name")?;
        let declared = self.lets.iter().map(|named| named.0).chain(self.inputs().iter().map(|input| input.0));
        let is_taken = declared.chain(KEYWORDS).any(|text| text == name.text) || self.schemas.find(name.text).is_some();
        if is_taken { Err(name.fault(Problem::NameTaken)) } else { Ok(name) }
    }

    pub fn literal(&mut self, value: Number, kind: Type, span: Span) -> Result<Term, Fault> {
        let register = self.registers.push(value).ok_or((span, Problem::TooLarge))?;
        Ok(Term::new(register, kind, if kind == Type::Number { Bound::of(value) } else { Bound::NONE }, span))
    }

    /// The result has all properties of `operand`.
    pub fn unary(&mut self, operator: Operator, operand: Term) -> Result<Term, Fault> {
        Ok(Term { register: self.emit(operator, operand.register, operand.register, operand.span)?, ..operand })
    }

    /// `is_mirrored` exchanges the operands: `a > b` is `b < a`.
    fn binary(&mut self, operator: Operator, left: Term, right: Term, is_mirrored: bool) -> Result<Term, Fault> {
        let (operands, kind, bound) = match operator {
            Operator::And | Operator::Or => (Type::Bool, Type::Bool, Bound::NONE),
            // A comparison subtracts.
            Operator::Equal | Operator::NotEqual => (left.kind, Type::Bool, left.bound.sum(right.bound)),
            Operator::Less | Operator::LessOrEqual => (Type::Number, Type::Bool, left.bound.sum(right.bound)),
            Operator::Multiply => (Type::Number, Type::Number, left.bound.product(right.bound)),
            _ => (Type::Number, Type::Number, left.bound.sum(right.bound)),
        };
        let span = left.of_type(operands)?.span.to(right.of_type(operands)?.span);
        let (first, second) = if is_mirrored { (right, left) } else { (left, right) };
        let register = self.emit(operator, first.register, second.register, span)?;
        self.note_name(left.register, right.register);
        self.note_name(right.register, left.register);
        // The right operand of `and` matters only if the left one is true, and that of `or` only if it is false.
        let (tested, if_true, if_false) = match operator {
            Operator::And => (left.if_true, left.if_true | right.if_true, left.if_false & right.if_false),
            Operator::Or => (left.if_false, left.if_true & right.if_true, left.if_false | right.if_false),
            _ => (0, 0, 0),
        };
        let needs = left.needs | (right.needs & !tested);
        let term = fitting(Term { register, kind, span, bound, needs, if_true, if_false })?;
        Ok(if kind == Type::Bool { Term { bound: Bound::NONE, ..term } } else { term })
    }

    /// Adds the text literal in `other` to [`Self::names`], if `input` is `symbol` or `firm`.
    fn note_name(&mut self, input: Register, other: Register) {
        let scope = match input {
            SYMBOL => Scope::Instrument,
            FIRM => Scope::Firm,
            _ => return,
        };
        let Some(&(_, text)) = self.texts.iter().find(|(register, _)| *register == other) else {
            return;
        };
        let name = (scope, String::from(text));
        if !self.names.contains(&name) {
            self.names.push(name);
        }
    }

    fn emit(&mut self, operator: Operator, left: Register, right: Register, span: Span) -> Result<Register, Fault> {
        let target = self.registers.push(false.into()).ok_or((span, Problem::TooLarge))?;
        self.program().operations.push(Operation { operator, target, left, right });
        Ok(target)
    }
}

fn infix(text: &str) -> Option<(Operator, Precedence)> {
    Some(match text {
        "or" => (Operator::Or, Precedence::Or),
        "and" => (Operator::And, Precedence::And),
        "<" | ">" => (Operator::Less, Precedence::Comparison),
        "<=" | ">=" => (Operator::LessOrEqual, Precedence::Comparison),
        "==" => (Operator::Equal, Precedence::Comparison),
        "!=" => (Operator::NotEqual, Precedence::Comparison),
        "+" => (Operator::Add, Precedence::Sum),
        "-" => (Operator::Subtract, Precedence::Sum),
        "*" => (Operator::Multiply, Precedence::Product),
        _ => return None,
    })
}

fn fitting(term: Term) -> Result<Term, Fault> {
    if term.bound.fits() { Ok(term) } else { Err((term.span, Problem::TooWide)) }
}
