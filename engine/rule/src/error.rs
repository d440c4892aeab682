//! Why a source is refused. That it is refused is part of the language; the wording is not.

use crate::input::{INPUTS, INPUTS_OF_VERSION_1};
use crate::{DEPTH_MAX, FIELDS_MAX, NAME_BYTES_MAX, Number, RejectCode, SIZE_MAX, SOURCE_BYTES_MAX, Scope, Type};
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;
use core::ops::Range;

/// The first error in a source.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Error {
    /// Byte offsets into the source. Empty at its end.
    pub span: Range<usize>,
    /// Of the start of the span, from 1.
    pub line: u32,
    /// Of the start of the span, in characters from 1.
    pub column: u32,
    /// What is wrong there.
    pub problem: Problem,
}

/// Byte offsets into the source.
#[derive(Clone, Copy)]
pub(crate) struct Span {
    pub start: usize,
    pub end: usize,
}

impl Span {
    pub fn to(self, last: Self) -> Self {
        Self { end: last.end, ..self }
    }
}

/// An [`Error`] before its line is counted.
pub(crate) type Fault = (Span, Problem);

impl Error {
    pub(crate) fn locate((span, problem): Fault, source: &[u8]) -> Self {
        let lines = source[..span.start].split(|&byte| byte == b'\n');
        let before = lines.clone().next_back().unwrap_or_default();
        let column = String::from_utf8_lossy(before).chars().count() + 1;
        Self { span: span.start..span.end, line: lines.count() as u32, column: column as u32, problem }
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "line {}, column {}: {}", self.line, self.column, self.problem)
    }
}

impl core::error::Error for Error {}

/// What is wrong with a source. Its message and its help are printable ASCII, whatever the source contains.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Problem {
    /// The source exceeds [`SOURCE_BYTES_MAX`].
    TooLong,
    /// The source is not UTF-8.
    NotUtf8,
    /// The source has no statement.
    Empty,
    /// No token begins with this character, or a comment must not contain it.
    Character(char),
    /// `/` or `%`.
    Division,
    /// A number is malformed, or has too many digits.
    InvalidNumber,
    /// A text is not closed, or cannot be a symbol.
    InvalidText,
    /// A name exceeds [`NAME_BYTES_MAX`].
    NameTooLong,
    /// What the grammar needs, and the token that is there instead; empty at the end of the source.
    Expected(String, String),
    /// The word after `reject` is not a [`RejectCode`].
    UnknownCode(String),
    /// No input, field or `let` has this name.
    UnknownName(String),
    /// This rule has no such state field.
    UnknownField(String),
    /// The upgraded rule has no such state field.
    UnknownOldField(String),
    /// A declaration repeats a name, or uses a keyword or an input's name.
    NameTaken(String),
    /// A second statement of one kind for one field.
    AssignedTwice(String),
    /// The expected type, and the actual one.
    Mismatch(Type, Type),
    /// An expression reads this price without having tested that it is present.
    Absent(&'static str),
    /// An expression can exceed 512 bits.
    TooWide,
    /// The rule exceeds [`SIZE_MAX`].
    TooLarge,
    /// An expression exceeds [`DEPTH_MAX`].
    TooDeep,
    /// The state exceeds [`FIELDS_MAX`].
    TooManyFields,
    /// `upgrades` names a rule that is not defined.
    UnknownRule(u32),
    /// `migrate` or `revert` without `upgrades`.
    NoUpgrade,
    /// This kind of statement cannot read the name.
    OutOfScope(String),
    /// A statement for a field of instruments reads this field of firms, or the reverse.
    OtherScope(String),
    /// An `on` statement cannot read this name. The bits are the inputs that it can read.
    NotInUpdate(String, u32),
    /// A rule of version 1 upgrades this rule, which has state for each firm.
    UpgradesFirmState(u32),
    /// A field has another type than in the upgraded rule, and no `migrate`.
    MissingMigration(String),
    /// A field of the upgraded rule is dropped or has another type, and has no `revert`.
    MissingRevert(String),
    /// An operator sets this field for the wrong scope. The scope is the field's.
    FieldScope(String, Scope),
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::TooLong => write!(f, "the rule is longer than {SOURCE_BYTES_MAX} bytes"),
            Self::NotUtf8 => write!(f, "the rule is not UTF-8 text"),
            Self::Empty => write!(f, "the rule has no statement"),
            Self::Character(character @ '!'..='~') => write!(f, "unexpected character `{character}`"),
            Self::Character(character) => write!(f, "unexpected character U+{:04X}", u32::from(*character)),
            Self::Division => write!(f, "there is no division, because it would not be exact"),
            Self::InvalidNumber => write!(f, "invalid number"),
            Self::InvalidText => write!(f, "invalid text"),
            Self::NameTooLong => write!(f, "the name is longer than {NAME_BYTES_MAX} characters"),
            Self::Expected(what, found) if found.is_empty() => write!(f, "expected {what}, found the end of the rule"),
            Self::Expected(what, found) => write!(f, "expected {what}, found `{found}`"),
            Self::UnknownCode(name) => write!(f, "unknown reject code `{name}`"),
            Self::UnknownName(name) => write!(f, "unknown name `{name}`"),
            Self::UnknownField(name) => write!(f, "this rule has no state field `{name}`"),
            Self::UnknownOldField(name) => write!(f, "the upgraded rule has no state field `{name}`"),
            Self::NameTaken(name) => write!(f, "the name `{name}` is already in use"),
            Self::AssignedTwice(name) => write!(f, "the field `{name}` is assigned twice"),
            Self::Mismatch(expected, found) => write!(f, "expected a {expected}, found a {found}"),
            Self::Absent(price) => write!(f, "this reads `{price}`, which can be absent"),
            Self::TooWide => write!(f, "the exact result can exceed 512 bits"),
            Self::TooLarge => write!(f, "the rule has more than {SIZE_MAX} operations and literals"),
            Self::TooDeep => write!(f, "the expression is nested more than {DEPTH_MAX} levels deep"),
            Self::TooManyFields => write!(f, "an instrument's or a firm's state has more than {FIELDS_MAX} fields"),
            Self::UnknownRule(number) => write!(f, "rule {number} is not defined"),
            Self::NoUpgrade => write!(f, "`migrate` and `revert` need a rule to upgrade"),
            Self::OutOfScope(name) | Self::OtherScope(name) | Self::NotInUpdate(name, _) => {
                write!(f, "this statement cannot read `{name}`")
            }
            Self::UpgradesFirmState(number) => write!(f, "rule {number} has state for each firm"),
            Self::MissingMigration(name) => write!(f, "the field `{name}` has another type in the upgraded rule"),
            Self::MissingRevert(name) => write!(f, "a revert cannot restore the field `{name}` of the upgraded rule"),
            Self::FieldScope(name, Scope::Firm) => write!(f, "`{name}` is a field of each firm"),
            Self::FieldScope(name, Scope::Instrument) => write!(f, "`{name}` is a field of each instrument"),
        }
    }
}

impl Problem {
    /// The remedy; empty if the message says it all.
    pub fn help(&self) -> String {
        const VERSION_2: &str = "that needs version 2 of the language: begin with `rule NAME` or `version 2`";
        match self {
            Self::TooLong => "shorten its comments or names".into(),
            Self::Empty => {
                "to switch a rule off, run `lockstep feature revert NAME --default`; an unnamed one is `order_rule`"
                    .into()
            }
            Self::Character('&' | '|' | '!') => "the boolean operators are `and`, `or` and `not`".into(),
            Self::Division => "multiply instead: write `a / b > c` as `a > b * c`, and 5 % as `* 0.05`".into(),
            Self::InvalidNumber => format!(
                "write it like 1_000_000.50, with at most {} digits, {} of them after the point",
                Number::DIGITS_MAX,
                Number::PLACES_MAX
            ),
            Self::InvalidText => "write 1 to 8 printable ASCII characters in double quotes, like \"AAPL\"".into(),
            Self::Expected(_, found) if found == "=" => "to compare, write `==`".into(),
            Self::Expected(_, found) if found == "upgrades" => {
                "only `rule NAME` or `version 2` can precede `upgrades`".into()
            }
            Self::Expected(_, found) if found == "version" || found == "rule" => {
                "begin with either `rule NAME` or `version 2`; a named rule has all of version 2".into()
            }
            Self::Expected(_, found) if found == "-" => "a name has only letters, digits and `_`".into(),
            // Only version 1 expects a statement without offering `on`.
            Self::Expected(what, found)
                if !what.contains("`on`") && what.contains("`let`") && (found == "on" || found == "per") =>
            {
                VERSION_2.into()
            }
            Self::UnknownName(name) if INPUTS[INPUTS_OF_VERSION_1..].iter().any(|input| input.0 == name) => {
                VERSION_2.into()
            }
            Self::UpgradesFirmState(_) => VERSION_2.into(),
            Self::OtherScope(_) => {
                "only `let`, `reject` and `next` read both an instrument's and a firm's state".into()
            }
            Self::NotInUpdate(_, readable) => {
                let inputs = (0..).zip(INPUTS).filter(|(bit, _)| readable & 1 << bit != 0);
                let names: Vec<_> = inputs.map(|(_, input)| input.0).collect();
                format!("it can read state fields, no `let`, and these inputs: {}", names.join(", "))
            }
            Self::UnknownCode(_) => format!("the codes are {}", RejectCode::ALL.map(RejectCode::name).join(", ")),
            Self::UnknownName(_) => {
                format!("declare a name before its use. The inputs are {}", INPUTS.map(|input| input.0).join(", "))
            }
            Self::UnknownField(name) => format!("declare it first, as in `state {name}: number = 0`"),
            Self::AssignedTwice(_) => "combine the cases with `if ... then ... else ...`".into(),
            Self::Mismatch(Type::Number, Type::Bool) => "to count a condition, write `if ... then 1 else 0`".into(),
            Self::Mismatch(Type::Bool, _) => "compare it with something, as in `quantity > 0`".into(),
            Self::Absent(price) => {
                format!("test it first: `has_{price} and ...`, or `if has_{price} then ... else ...`")
            }
            Self::TooWide => "multiply fewer values: four prices or quantities fit, or two state fields".into(),
            Self::TooLarge | Self::TooDeep => "name a part with `let`; it is calculated once".into(),
            Self::UnknownRule(_) | Self::UnknownOldField(_) => "`lockstep rule show` lists the rules".into(),
            Self::NoUpgrade => {
                "add `upgrades N` before the first `state`, where N is the number of the rule in force".into()
            }
            Self::OutOfScope(_) => {
                "only `migrate` reads `old.FIELD`, and no other name; `revert` reads only state fields".into()
            }
            Self::MissingMigration(name) => format!("convert it: `migrate {name} = ...`, from `old.{name}`"),
            Self::MissingRevert(name) => format!("calculate it from this rule's state: `revert {name} = ...`"),
            _ => String::new(),
        }
    }
}
