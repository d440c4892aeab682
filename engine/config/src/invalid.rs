//! An error in a file that has parsed, and the line that causes it.

use super::error::FileError;
use lockstep_runtime::notation::{NotationError, escaped};
use std::fmt;
use toml::de::{DeTable, DeValue};

/// One table of an array, such as the third `[[instrument]]`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    pub section: &'static str,
    /// From 0, in the order of the file.
    pub index: usize,
    /// Its code, user or symbol.
    pub name: String,
}

impl Entry {
    pub fn invalid(&self, why: impl fmt::Display) -> Invalid {
        Invalid { entry: Some(self.clone()), message: why.to_string() }
    }
}

/// Refuses a TOML text with a float that the parser may have rounded. Only the source text still has all its digits.
pub(super) fn check_floats(text: &str) -> Result<(), FileError> {
    let document = DeTable::parse(text).map_err(|why| FileError::Toml(why.message().to_owned()))?;
    let mut values: Vec<_> = document.get_ref().values().collect();
    while let Some(value) = values.pop() {
        match value.get_ref() {
            DeValue::Table(table) => values.extend(table.values()),
            DeValue::Array(array) => values.extend(array.iter()),
            DeValue::Float(float) if !is_exact(float.as_str()) => {
                let line = text[..value.span().start].matches('\n').count() + 1;
                let why = NotationError::Inexact(float.as_str().to_owned());
                return Err(FileError::InexactFloat { line, why });
            }
            _ => {}
        }
    }
    Ok(())
}

/// An `f64` preserves 15 significant digits, unless it underflows.
fn is_exact(float: &str) -> bool {
    let mantissa = float.split(['e', 'E']).next().unwrap_or(float);
    let digits: String = mantissa.chars().filter(char::is_ascii_digit).collect();
    let count = digits.trim_matches('0').len();
    count == 0 || (count <= 15 && float.parse().is_ok_and(f64::is_normal))
}

/// An invalid value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Invalid {
    entry: Option<Entry>,
    /// Begins with the key: `lot_size` within an entry, otherwise a path such as `day.close_at`.
    message: String,
}

impl<E: std::error::Error> From<E> for Invalid {
    fn from(why: E) -> Self {
        Self::new(why)
    }
}

impl fmt::Display for Invalid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(Entry { section, name, .. }) = &self.entry {
            write!(f, "{section} {}: ", escaped(name))?;
        }
        f.write_str(&self.message)
    }
}

impl Invalid {
    /// An invalid value outside the arrays of tables.
    pub(crate) fn new(why: impl fmt::Display) -> Self {
        Self { entry: None, message: why.to_string() }
    }

    /// The message with the line of its key in `text`. If the file omits the key, it is the line of its table.
    pub fn in_text(&self, text: &str) -> String {
        match self.offset(text).and_then(|offset| text.get(..offset)) {
            Some(before) => format!("line {}: {self}", before.matches('\n').count() + 1),
            None => self.to_string(),
        }
    }

    /// Parses the text again, so that valid files need not carry positions.
    fn offset(&self, text: &str) -> Option<usize> {
        let document = DeTable::parse(text).ok()?;
        let is_path = |c: char| c.is_ascii_alphanumeric() || "_.-".contains(c);
        let mut keys = self.message.split(|c| !is_path(c)).next()?.split('.');
        let mut value = match &self.entry {
            Some(entry) => {
                let section = document.get_ref().get(entry.section)?;
                section.get_ref().get(entry.index)?
            }
            None => document.get_ref().get(keys.next()?)?,
        };
        while let Some(inner) = keys.next().and_then(|key| value.get_ref().get(key)) {
            value = inner;
        }
        Some(value.span().start)
    }
}
