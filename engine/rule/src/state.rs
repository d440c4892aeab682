//! The state that a rule keeps for each instrument and each firm, its schema, and their bytes in snapshots.

use crate::{FIELDS_MAX, NAME_BYTES_MAX, Number};
use core::fmt;
use core::ops::{Index, IndexMut};

/// What has its own value of a state field.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Scope {
    /// Each instrument.
    Instrument,
    /// Each firm. Needs version 2.
    Firm,
}

impl Scope {
    /// Both scopes.
    pub const ALL: [Self; 2] = [Self::Instrument, Self::Firm];
}

/// The [`Schema`] of each [`Scope`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Schemas(pub [Schema; 2]);

impl Schemas {
    pub(crate) fn find(&self, name: &str) -> Option<Field> {
        Scope::ALL.into_iter().find_map(|scope| self.find_in(scope, name))
    }

    pub(crate) fn find_in(&self, scope: Scope, name: &str) -> Option<Field> {
        self.fields(scope).find(|field| field.0 == name).map(|field| field.1)
    }

    pub(crate) fn fields(&self, scope: Scope) -> impl Iterator<Item = (&str, Field)> {
        (0..).zip(self[scope].fields()).map(move |(index, (name, kind))| (name, Field { scope, index, kind }))
    }
}

impl Index<Scope> for Schemas {
    type Output = Schema;

    fn index(&self, scope: Scope) -> &Schema {
        &self.0[scope as usize]
    }
}

impl IndexMut<Scope> for Schemas {
    fn index_mut(&mut self, scope: Scope) -> &mut Schema {
        &mut self.0[scope as usize]
    }
}

/// A field's position in the state of its scope, and its type.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Field {
    pub scope: Scope,
    pub index: u8,
    pub kind: Type,
}

/// The type of an expression. A state field is a number or a boolean; the value is its byte in a [`Schema`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u8)]
pub enum Type {
    /// An exact decimal.
    Number = 1,
    /// `true` or `false`.
    Bool = 2,
    /// A symbol or a firm's code.
    Text = 3,
}

impl fmt::Display for Type {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Number => "number",
            Self::Bool => "bool",
            Self::Text => "text",
        })
    }
}

/// The value of a state field. It prints as a literal of the language.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Value {
    /// Of a `number` field.
    Number(Number),
    /// Of a `bool` field.
    Bool(bool),
}

impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Number(number) => number.fmt(f),
            Self::Bool(value) => value.fmt(f),
        }
    }
}

/// The values of a rule's fields for one instrument or firm. Equality and the bytes depend only on the values, not on
/// how many trailing zeros a calculation left.
#[derive(Clone, Copy, Debug, Default)]
pub struct State {
    /// A boolean is 0 or 1, and an unused field 0.
    pub(crate) units: [i128; FIELDS_MAX],
    pub(crate) places: [u8; FIELDS_MAX],
}

const NUMBER_BYTES: usize = 17;

impl State {
    /// The state of a rule without fields.
    pub const EMPTY: Self = Self { units: [0; FIELDS_MAX], places: [0; FIELDS_MAX] };
    /// The length of [`Self::to_bytes`].
    pub const BYTES: usize = FIELDS_MAX * NUMBER_BYTES;

    /// The canonical form. For each field: the units (`i128`, little-endian) and the decimal places (`u8`) of its
    /// [`Number`].
    pub fn to_bytes(&self) -> [u8; Self::BYTES] {
        let mut bytes = [0; Self::BYTES];
        for (index, [units @ .., places]) in bytes.as_chunks_mut::<NUMBER_BYTES>().0.iter_mut().enumerate() {
            let number = self.get(index);
            (*units, *places) = (number.units().to_le_bytes(), number.places());
        }
        bytes
    }

    /// The inverse of [`Self::to_bytes`]; `None` unless the bytes are the canonical form of a state of this schema.
    pub fn from_bytes(bytes: &[u8; Self::BYTES], schema: &Schema) -> Option<Self> {
        let mut state = Self::EMPTY;
        for (index, ((_, kind), &[units @ .., places])) in
            schema.fields().zip(bytes.as_chunks::<NUMBER_BYTES>().0).enumerate()
        {
            let units = i128::from_le_bytes(units);
            state.set(index, if kind == Type::Bool { (units != 0).into() } else { Number::new(units, places)? });
        }
        (state.to_bytes() == *bytes).then_some(state)
    }

    pub(crate) fn get(&self, index: usize) -> Number {
        Number::trimmed(self.units[index], self.places[index])
    }

    pub(crate) fn set(&mut self, index: usize, number: Number) {
        (self.units[index], self.places[index]) = (number.units(), number.places());
    }

    /// Clears all but the first `count` fields.
    pub(crate) fn truncated(mut self, count: usize) -> Self {
        self.units[count..].fill(0);
        self.places[count..].fill(0);
        self
    }
}

impl PartialEq for State {
    fn eq(&self, other: &Self) -> bool {
        self.to_bytes() == other.to_bytes()
    }
}

impl Eq for State {}

/// The names and types of a rule's state fields, in the order of their declaration.
#[derive(Clone, Copy, PartialEq, Eq, Default)]
pub struct Schema {
    /// Names are padded right with spaces. Unused fields are last.
    fields: [Option<([u8; NAME_BYTES_MAX], Type)>; FIELDS_MAX],
}

const FIELD_BYTES: usize = NAME_BYTES_MAX + 1;

impl Schema {
    /// The length of [`Self::to_bytes`].
    pub const BYTES: usize = FIELDS_MAX * FIELD_BYTES;

    /// The schema with these names and types. `None` if a name is invalid, a type is text, or there are too many.
    pub fn of_fields<'a>(fields: impl IntoIterator<Item = (&'a str, Type)>) -> Option<Self> {
        let mut schema = Self::default();
        for (name, kind) in fields {
            if !is_name(name) || kind == Type::Text || schema.len() == FIELDS_MAX {
                return None;
            }
            schema.push(name, kind);
        }
        Some(schema)
    }

    /// The name and type of each field.
    pub fn fields(&self) -> impl Iterator<Item = (&str, Type)> {
        let fields = self.fields.iter().flatten();
        fields.map(|(name, kind)| (str::from_utf8(name.trim_ascii_end()).unwrap_or_default(), *kind))
    }

    /// The name and value of each field of a state of this schema.
    pub fn values<'a>(&'a self, state: &'a State) -> impl Iterator<Item = (&'a str, Value)> {
        self.fields().enumerate().map(|(index, (name, kind))| {
            let number = state.get(index);
            (name, if kind == Type::Bool { Value::Bool(number.units() != 0) } else { Value::Number(number) })
        })
    }

    /// The canonical form. For each field: its name, padded right with spaces, and its [`Type`]. An unused field is
    /// zeros.
    pub fn to_bytes(&self) -> [u8; Self::BYTES] {
        let mut bytes = [0; Self::BYTES];
        let chunks = bytes.as_chunks_mut::<FIELD_BYTES>().0;
        for ([name @ .., kind], field) in chunks.iter_mut().zip(self.fields.iter().flatten()) {
            *name = field.0;
            *kind = field.1 as u8;
        }
        bytes
    }

    /// The inverse of [`Self::to_bytes`]; `None` unless the bytes are a canonical form.
    pub fn from_bytes(bytes: &[u8; Self::BYTES]) -> Option<Self> {
        let mut schema = Self::default();
        for [name @ .., byte] in bytes.as_chunks::<FIELD_BYTES>().0 {
            if let Some(kind) = [Type::Number, Type::Bool].into_iter().find(|kind| *kind as u8 == *byte) {
                let name = str::from_utf8(name.trim_ascii_end()).ok()?;
                schema.push(Some(name).filter(|name| is_name(name))?, kind);
            }
        }
        (schema.to_bytes() == *bytes).then_some(schema)
    }

    pub(crate) fn len(&self) -> usize {
        self.fields.iter().flatten().count()
    }

    /// Whether there is no field.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.fields[0].is_none()
    }

    /// There must be a free field, and the name must fit.
    pub(crate) fn push(&mut self, name: &str, kind: Type) {
        let mut padded = [b' '; NAME_BYTES_MAX];
        padded[..name.len()].copy_from_slice(name.as_bytes());
        self.fields[self.len()] = Some((padded, kind));
    }
}

impl fmt::Debug for Schema {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.fields()).finish()
    }
}

pub(crate) fn is_in_name(c: char) -> bool {
    c.is_ascii_alphanumeric() || c == '_'
}

pub(crate) fn is_name(text: &str) -> bool {
    text.len() <= NAME_BYTES_MAX && text.starts_with(|c: char| !c.is_ascii_digit()) && text.chars().all(is_in_name)
}
