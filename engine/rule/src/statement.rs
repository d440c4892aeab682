//! Checks the statements of a rule, and completes its three programs: for an order, a migration and a revert.

use crate::bank::Register;
use crate::error::{Fault, Span};
use crate::expression::{Checker, Scope, Term, field};
use crate::input::{PRICES, PriceSet};
use crate::lexer::{Kind, Lexer};
use crate::program::Operator;
use crate::{FIELDS_MAX, Number, Problem, RejectCode, Rule, SOURCE_BYTES_MAX, Schema, State, Type};
use alloc::vec::Vec;

pub(crate) fn check(source: &[u8], schema_of: impl FnOnce(u32) -> Option<Schema>) -> Result<Rule, Fault> {
    let byte_at = |start| Span { start, end: start + 1 };
    if source.len() > SOURCE_BYTES_MAX {
        return Err((byte_at(SOURCE_BYTES_MAX), Problem::TooLong));
    }
    let source = str::from_utf8(source).map_err(|error| (byte_at(error.valid_up_to()), Problem::NotUtf8))?;
    let mut tokens = Lexer::new(source)?;
    let first = tokens.next.span;
    if tokens.next.kind == Kind::End {
        return Err((first, Problem::Empty));
    }
    let mut upgrades = None;
    if tokens.take_if("upgrades")?.is_some() {
        let token = tokens.take()?;
        let number = token.text.parse().map_err(|_| token.instead_of("the number of a rule"))?;
        upgrades = Some((number, schema_of(number).ok_or((token.span, Problem::UnknownRule(number)))?));
    }
    let mut statements = Statements {
        checker: Checker::new(tokens, upgrades.map(|(_, schema)| schema).unwrap_or_default()),
        upgrades,
        declarations: Vec::new(),
        initial_state: State::EMPTY,
        assigned: Default::default(),
        present: 0,
    };
    while statements.checker.tokens.next.kind != Kind::End {
        statements.statement()?;
    }
    statements.finish(source, first)
}

struct Statements<'a> {
    checker: Checker<'a>,
    upgrades: Option<(u32, Schema)>,
    /// Each field's initial value, with the span of its name.
    declarations: Vec<Term>,
    initial_state: State,
    /// By [`Scope`] and field: the result of its `next`, `migrate` or `revert`.
    assigned: [[Option<Register>; FIELDS_MAX]; 3],
    /// An order without these prices has been rejected by an earlier statement.
    present: PriceSet,
}

impl Statements<'_> {
    fn statement(&mut self) -> Result<(), Fault> {
        let keyword = self.checker.tokens.take()?;
        self.checker.scope = match keyword.text {
            "migrate" | "revert" if self.upgrades.is_none() => return Err((keyword.span, Problem::NoUpgrade)),
            "migrate" => Scope::Migration,
            "revert" => Scope::Reversion,
            _ => Scope::Order,
        };
        match keyword.text {
            "state" => self.state(),
            "let" => self.binding(),
            "reject" => self.reject(),
            "next" | "migrate" | "revert" => self.assignment(),
            _ => Err(keyword.instead_of("`state`, `let`, `reject`, `next`, `migrate` or `revert`")),
        }
    }

    /// `state NAME: TYPE = LITERAL`
    fn state(&mut self) -> Result<(), Fault> {
        let name = self.checker.new_name()?;
        if self.declarations.len() == FIELDS_MAX {
            return Err((name.span, Problem::TooManyFields));
        }
        let tokens = &mut self.checker.tokens;
        tokens.expect(":")?;
        let kind = match tokens.take()? {
            token if token.text == "number" => Type::Number,
            token if token.text == "bool" => Type::Bool,
            token => return Err(token.instead_of("`number` or `bool`")),
        };
        tokens.expect("=")?;
        let sign = if kind == Type::Number && tokens.take_if("-")?.is_some() { -1 } else { 1 };
        let token = tokens.take()?;
        let value = match (kind, token.kind, token.text) {
            (Type::Number, Kind::Number(number), _) => Number::trimmed(sign * number.units(), number.places()),
            (Type::Bool, _, "true" | "false") => (token.text == "true").into(),
            _ => return Err(token.instead_of(if kind == Type::Bool { "`true` or `false`" } else { "a number" })),
        };
        self.initial_state.set(self.declarations.len(), value);
        self.declarations.push(self.checker.literal(value, kind, name.span)?);
        self.checker.schema.push(name.text, kind);
        Ok(())
    }

    /// `let NAME = EXPRESSION`. It may read an absent price; each use of the name must then test for it.
    fn binding(&mut self) -> Result<(), Fault> {
        let name = self.checker.new_name()?;
        self.checker.tokens.expect("=")?;
        let term = self.checker.expression()?;
        self.checker.lets.push((name.text, term));
        Ok(())
    }

    /// `reject CODE if EXPRESSION`
    fn reject(&mut self) -> Result<(), Fault> {
        let name = self.checker.tokens.word("a reject code")?;
        let code = RejectCode::ALL.into_iter().find(|code| code.name() == name.text);
        let code = code.ok_or_else(|| name.fault(Problem::UnknownCode))?;
        self.checker.tokens.expect("if")?;
        let condition = self.value(Type::Bool)?;
        self.checker.unary(Operator::Reject(code), condition)?;
        self.present |= condition.if_false;
        Ok(())
    }

    /// `FIELD = EXPRESSION`, after `next`, `migrate` or `revert`.
    fn assignment(&mut self) -> Result<(), Fault> {
        let scope = self.checker.scope;
        let name = self.checker.tokens.word("a state field")?;
        let (index, kind) = if scope == Scope::Reversion {
            self.checker.old_schema.find(name.text).ok_or_else(|| name.fault(Problem::UnknownOldField))?
        } else {
            self.checker.schema.find(name.text).ok_or_else(|| name.fault(Problem::UnknownField))?
        };
        if self.assigned[scope as usize][index].is_some() {
            return Err(name.fault(Problem::AssignedTwice));
        }
        self.checker.tokens.expect("=")?;
        let term = self.value(kind)?;
        self.assigned[scope as usize][index] = Some(term.register);
        self.checker.programs[scope as usize].can_round |= term.bound.places > Number::PLACES_MAX.into();
        Ok(())
    }

    /// An expression that has an effect, and so must not depend on an absent price.
    fn value(&mut self, kind: Type) -> Result<Term, Fault> {
        let term = self.checker.expression()?.of_type(kind)?;
        match term.needs & !self.present {
            0 => Ok(term),
            untested => Err((term.span, Problem::Absent(PRICES[untested.trailing_zeros() as usize]))),
        }
    }

    /// Gives a result to each field that has no statement: the field of the same name and type, or, for a new field in
    /// a migration, its initial value.
    fn finish(self, source: &str, first: Span) -> Result<Rule, Fault> {
        let Checker { schema, old_schema, programs, registers, inputs_read, .. } = self.checker;
        let [mut order, mut migration, mut reversion] = programs;
        let [next, migrate, revert] = self.assigned;
        (order.field_count, migration.field_count, reversion.field_count) =
            (schema.len(), old_schema.len(), schema.len());
        let same = |from, (name, kind)| field(from, name, first).filter(|it| it.kind == kind).map(|it| it.register);
        for (index, (new, initial)) in schema.fields().zip(&self.declarations).enumerate() {
            order.results.extend(next[index].or(same(&schema, new)));
            let fresh = old_schema.find(new.0).is_none().then_some(initial.register);
            let result = migrate[index].or(same(&old_schema, new)).or(fresh);
            migration.results.push(result.ok_or_else(|| (initial.span, Problem::MissingMigration(new.0.into())))?);
        }
        for (index, old) in old_schema.fields().enumerate() {
            let result = revert[index].or(same(&schema, old));
            reversion.results.push(result.ok_or_else(|| (first, Problem::MissingRevert(old.0.into())))?);
        }
        Ok(Rule {
            source: source.into(),
            schema,
            initial_state: self.initial_state,
            upgrades: self.upgrades,
            inputs_read,
            registers,
            order,
            migration,
            reversion,
        })
    }
}
