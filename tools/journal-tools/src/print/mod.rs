//! Turns records and events into text and JSON.

pub(crate) mod event_fields;
pub mod fields;
pub(crate) mod letters;
pub(crate) mod output;
pub mod readable;
pub(crate) mod record_line;
pub(crate) mod words;
