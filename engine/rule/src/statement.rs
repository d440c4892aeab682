//! Checks the statements of a rule, and completes its programs.

use crate::error::{Fault, Span};
use crate::expression::{Checker, Term};
use crate::input::{PRICES, PriceSet};
use crate::lexer::{Kind, Lexer, Token};
use crate::program::Operator;
use crate::routine::Routine;
use crate::state::Field;
use crate::{FIELDS_MAX, Number, Problem, RejectCode, Rule, SOURCE_BYTES_MAX, Schemas, Scope, State, Type, Version};
use alloc::vec::Vec;

pub(crate) fn check(source: &[u8], schema_of: impl FnOnce(u32) -> Option<Schemas>) -> Result<Rule, Fault> {
    let byte_at = |start| Span { start, end: start + 1 };
    if source.len() > SOURCE_BYTES_MAX {
        return Err((byte_at(SOURCE_BYTES_MAX), Problem::TooLong));
    }
    let source = str::from_utf8(source).map_err(|error| (byte_at(error.valid_up_to()), Problem::NotUtf8))?;
    let mut tokens = Lexer::new(source)?;
    let first = tokens.next.span;
    let mut version = Version::One;
    let mut name = None;
    if tokens.take_if("version")?.is_some() {
        tokens.expect("2")?;
        version = Version::Two;
    } else if tokens.take_if("rule")?.is_some() {
        name = Some(tokens.word("the rule's name")?.text);
        version = Version::Three;
    }
    if tokens.next.kind == Kind::End {
        return Err((first, Problem::Empty));
    }
    let mut upgrades = None;
    if tokens.take_if("upgrades")?.is_some() {
        let token = tokens.take()?;
        let number = token.text.parse().map_err(|_| token.instead_of("the number of a rule"))?;
        let schemas = schema_of(number).ok_or((token.span, Problem::UnknownRule(number)))?;
        if version == Version::One && !schemas[Scope::Firm].is_empty() {
            return Err((token.span, Problem::UpgradesFirmState(number)));
        }
        upgrades = Some((number, schemas));
    }
    let mut statements = Statements {
        checker: Checker::new(tokens, version, upgrades.map(|(_, schemas)| schemas).unwrap_or_default()),
        upgrades,
        declarations: Default::default(),
        initial_states: [State::EMPTY; 2],
        present: 0,
    };
    while statements.checker.tokens.next.kind != Kind::End {
        statements.statement()?;
    }
    statements.finish(source, name, first)
}

struct Statements<'a> {
    checker: Checker<'a>,
    upgrades: Option<(u32, Schemas)>,
    /// By [`Scope`]: each field's initial value, with the span of its name.
    declarations: [Vec<Term>; 2],
    initial_states: [State; 2],
    /// An order without these prices has been rejected by an earlier statement.
    present: PriceSet,
}

impl<'a> Statements<'a> {
    fn statement(&mut self) -> Result<(), Fault> {
        let keyword = self.checker.tokens.take()?;
        let has_version_2 = self.checker.version != Version::One;
        self.checker.routine = Routine::Order;
        match keyword.text {
            "state" => self.state(),
            "let" => self.binding(),
            "reject" => self.reject(),
            "next" => self.assignment(|_| Routine::Order),
            "migrate" | "revert" if self.upgrades.is_none() => Err((keyword.span, Problem::NoUpgrade)),
            "migrate" => self.assignment(Routine::Migration),
            "revert" => {
                let name = self.checker.tokens.word("a state field")?;
                let field =
                    self.checker.old_schemas.find(name.text).ok_or_else(|| name.fault(Problem::UnknownOldField))?;
                self.assign(name, field, Routine::Reversion(field.scope))
            }
            "on" if has_version_2 => match self.checker.tokens.take()? {
                event if event.text == "trade" => self.assignment(Routine::Trade),
                event if event.text == "day" => self.assignment(Routine::Day),
                event => Err(event.instead_of("`trade` or `day`")),
            },
            _ if has_version_2 => {
                Err(keyword.instead_of("`state`, `let`, `reject`, `next`, `on`, `migrate` or `revert`"))
            }
            _ => Err(keyword.instead_of("`state`, `let`, `reject`, `next`, `migrate` or `revert`")),
        }
    }

    /// `state NAME: TYPE = LITERAL`, and in version 2 an optional `per firm` or `per instrument`.
    fn state(&mut self) -> Result<(), Fault> {
        let name = self.checker.new_name()?;
        let has_version_2 = self.checker.version != Version::One;
        let tokens = &mut self.checker.tokens;
        tokens.expect(":")?;
        let kind = match tokens.take()? {
            token if token.text == "number" => Type::Number,
            token if token.text == "bool" => Type::Bool,
            token => return Err(token.instead_of("`number` or `bool`")),
        };
        tokens.expect("=")?;
        let value = tokens.literal(kind)?;
        let mut scope = Scope::Instrument;
        if has_version_2 && tokens.take_if("per")?.is_some() {
            scope = match tokens.take()? {
                token if token.text == "instrument" => Scope::Instrument,
                token if token.text == "firm" => Scope::Firm,
                token => return Err(token.instead_of("`instrument` or `firm`")),
            };
        }
        let declarations = &mut self.declarations[scope as usize];
        if declarations.len() == FIELDS_MAX {
            return Err((name.span, Problem::TooManyFields));
        }
        self.initial_states[scope as usize].set(declarations.len(), value);
        declarations.push(self.checker.literal(value, kind, name.span)?);
        self.checker.schemas[scope].push(name.text, kind);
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

    /// `FIELD = EXPRESSION` for a field of this rule. `routine` gets the field's scope.
    fn assignment(&mut self, routine: fn(Scope) -> Routine) -> Result<(), Fault> {
        let name = self.checker.tokens.word("a state field")?;
        let field = self.checker.schemas.find(name.text).ok_or_else(|| name.fault(Problem::UnknownField))?;
        self.assign(name, field, routine(field.scope))
    }

    /// `= EXPRESSION`
    fn assign(&mut self, name: Token<'a>, field: Field, routine: Routine) -> Result<(), Fault> {
        self.checker.routine = routine;
        if self.is_assigned(field) {
            return Err(name.fault(Problem::AssignedTwice));
        }
        self.checker.tokens.expect("=")?;
        let term = self.value(field.kind)?;
        let program = self.checker.program();
        program.writes.push((field, term.register));
        program.can_round |= term.bound.places > Number::PLACES_MAX.into();
        Ok(())
    }

    fn is_assigned(&mut self, field: Field) -> bool {
        self.checker.program().writes.iter().any(|write| write.0 == field)
    }

    /// An expression that has an effect, and so must not depend on an absent price.
    fn value(&mut self, kind: Type) -> Result<Term, Fault> {
        let term = self.checker.expression()?.of_type(kind)?;
        let present = match self.checker.routine {
            Routine::Order => self.present,
            // A trade always has its price.
            Routine::Trade(_) => 1,
            _ => 0,
        };
        match term.needs & !present {
            0 => Ok(term),
            untested => Err((term.span, Problem::Absent(PRICES[untested.trailing_zeros() as usize]))),
        }
    }

    /// Gives a result to each field that has no `migrate` or `revert`: the field of the same name, scope and type, or,
    /// for a new field, its initial value.
    fn carry_over(&mut self, scope: Scope, first: Span) -> Result<(), Fault> {
        let new = self.checker.schemas;
        let old = self.checker.old_schemas;
        self.checker.routine = Routine::Migration(scope);
        for (name, field) in new.fields(scope) {
            if self.is_assigned(field) {
                continue;
            }
            let initial = self.declarations[scope as usize][usize::from(field.index)];
            let term = match old.find_in(scope, name) {
                None => initial,
                Some(same) if same.kind == field.kind => self.checker.read(same, first),
                Some(_) => return Err((initial.span, Problem::MissingMigration(name.into()))),
            };
            self.checker.program().writes.push((field, term.register));
        }
        self.checker.routine = Routine::Reversion(scope);
        for (name, field) in old.fields(scope) {
            if self.is_assigned(field) {
                continue;
            }
            let term = match new.find_in(scope, name) {
                Some(same) if same.kind == field.kind => self.checker.read(same, first),
                _ => return Err((first, Problem::MissingRevert(name.into()))),
            };
            self.checker.program().writes.push((field, term.register));
        }
        Ok(())
    }

    fn finish(mut self, source: &str, name: Option<&str>, first: Span) -> Result<Rule, Fault> {
        Scope::ALL.into_iter().try_for_each(|scope| self.carry_over(scope, first))?;
        let Checker { version, schemas, programs, registers, names, .. } = self.checker;
        Ok(Rule {
            source: source.into(),
            name: name.map(Into::into),
            version,
            schemas,
            initial_states: self.initial_states,
            upgrades: self.upgrades,
            names,
            registers,
            programs,
        })
    }
}
