//! One difference between a definition file and the venue. The admin protocol reports it in this form.

use serde::{Deserialize, Serialize};

/// The change of one entry or section.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(any(test, feature = "schema"), derive(schemars::JsonSchema))]
pub struct Change {
    pub kind: ChangeKind,
    /// `capacity`, `day`, `firm`, `session` or `instrument`.
    pub section: String,
    /// The entry's code, user or symbol.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// The entry's id. For an addition without one in the file, it is the id that was allocated.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id: Option<u32>,
    /// What differs, such as `static_collar 5% -> 6%`. It never contains a password hash.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub fields: Vec<String>,
}

impl Change {
    /// `instrument AAPL (id 3)`, or the name of a section.
    pub fn title(&self) -> String {
        match (&self.name, self.id) {
            (Some(name), Some(id)) => format!("{} {name} (id {id})", self.section),
            _ => self.section.clone(),
        }
    }
}

/// What a change does.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(any(test, feature = "schema"), derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum ChangeKind {
    /// An instrument is retired, or a session loses its password and is disconnected.
    Remove,
    Change,
    Add,
}
