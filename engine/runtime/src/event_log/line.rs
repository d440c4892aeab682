//! Formats one line, as text or as JSON. Text from clients is escaped, so that it cannot fake a second line or control
//! a terminal.

use super::LogFormat;
use crate::notation::escaped;
use jiff::Timestamp;
use std::fmt::Write;
use std::time::SystemTime;
pub use tracing::Level;

/// The value of a field. Text may contain anything.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Value {
    Text(String),
    Number(u64),
}

impl From<&str> for Value {
    fn from(text: &str) -> Self {
        Self::Text(text.to_owned())
    }
}

impl From<u64> for Value {
    fn from(number: u64) -> Self {
        Self::Number(number)
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Line {
    pub time: SystemTime,
    pub level: Level,
    pub event: String,
    pub fields: Vec<(&'static str, Value)>,
}

impl Line {
    pub fn new(time: SystemTime, level: Level, event: &str) -> Self {
        Self { time, level, event: event.to_owned(), fields: Vec::new() }
    }

    pub fn with(mut self, name: &'static str, value: impl Into<Value>) -> Self {
        self.fields.push((name, value.into()));
        self
    }

    /// The formatted line, including the line feed.
    pub fn format(&self, format: LogFormat) -> String {
        let mut out = String::with_capacity(160);
        match format {
            LogFormat::Text => self.write_text(&mut out),
            LogFormat::Json => self.write_json(&mut out),
        }
        out.push('\n');
        out
    }

    fn write_text(&self, out: &mut String) {
        write_time(out, self.time);
        let _ = write!(out, " {:5} ", self.level.as_str());
        self.write_message(out);
    }

    /// The event and its fields as text, without time and level.
    pub(super) fn message(&self) -> String {
        let mut out = String::new();
        self.write_message(&mut out);
        out
    }

    fn write_message(&self, out: &mut String) {
        out.push_str(&escaped(&self.event));
        for (name, value) in &self.fields {
            let _ = write!(out, " {name}=");
            match value {
                Value::Number(number) => {
                    let _ = write!(out, "{number}");
                }
                Value::Text(text) if is_plain(text) => out.push_str(text),
                Value::Text(text) => {
                    // Quotes and backslashes come first, because other escapes begin with a backslash.
                    let text = text.replace('\\', "\\\\").replace('"', "\\\"");
                    let _ = write!(out, "\"{}\"", escaped(&text));
                }
            }
        }
    }

    fn write_json(&self, out: &mut String) {
        out.push_str("{\"time\":\"");
        write_time(out, self.time);
        let level = self.level.as_str().to_ascii_lowercase();
        let _ = write!(out, "\",\"level\":\"{level}\",\"event\":");
        push_json(out, &self.event);
        for (name, value) in &self.fields {
            let _ = write!(out, ",\"{name}\":");
            match value {
                Value::Number(number) => {
                    let _ = write!(out, "{number}");
                }
                Value::Text(text) => push_json(out, text),
            }
        }
        out.push('}');
    }
}

/// Returns whether text needs no quotes.
fn is_plain(text: &str) -> bool {
    let plain = |b: u8| b.is_ascii_alphanumeric() || b"-_.:/[]+,%#@".contains(&b);
    !text.is_empty() && text.bytes().all(plain)
}

/// Adds a JSON string that has only ASCII characters, because terminals interpret some characters that JSON allows.
fn push_json(out: &mut String, text: &str) {
    out.push('"');
    for c in text.chars() {
        match c {
            '"' | '\\' => out.extend(['\\', c]),
            ' '..='~' => out.push(c),
            _ => {
                for unit in c.encode_utf16(&mut [0; 2]) {
                    let _ = write!(out, "\\u{unit:04x}");
                }
            }
        }
    }
    out.push('"');
}

/// `2026-01-02T09:30:00.123456Z`
fn write_time(out: &mut String, time: SystemTime) {
    let time = Timestamp::try_from(time).unwrap_or(Timestamp::UNIX_EPOCH);
    let _ = write!(out, "{time:.6}");
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::{Duration, UNIX_EPOCH};

    fn line() -> Line {
        let time = UNIX_EPOCH + Duration::from_micros(1_767_346_200_123_456);
        Line::new(time, Level::WARN, "login refused")
            .with("user", "U1\n2026-01-01 INFO \u{1b}[2J\u{202e}\"x")
            .with("address", "[::1]:7")
            .with("suppressed", 3u64)
    }

    #[test]
    fn client_text_is_escaped() {
        assert_eq!(
            line().format(LogFormat::Text),
            "2026-01-02T09:30:00.123456Z WARN  login refused \
             user=\"U1\\x0a2026-01-01 INFO \\x1b[2J\\u{202e}\\\"x\" address=[::1]:7 suppressed=3\n"
        );
    }

    #[test]
    fn json_is_json_and_gives_the_same_text_back() {
        let text = line().format(LogFormat::Json);
        assert!(text.trim_end().bytes().all(|b| (b' '..=b'~').contains(&b)));
        let parsed: serde_json::Value = serde_json::from_str(&text).unwrap();
        assert_eq!(parsed["time"], "2026-01-02T09:30:00.123456Z");
        assert_eq!(parsed["level"], "warn");
        assert_eq!(parsed["event"], "login refused");
        assert_eq!(parsed["user"], "U1\n2026-01-01 INFO \u{1b}[2J\u{202e}\"x");
        assert_eq!(parsed["suppressed"], 3);
    }
}
