//! Passes messages from the macros of `tracing` to the event log. Spans are not used.

use super::{Entry, Line, Value, put};
use std::fmt::{self, Debug};
use std::time::SystemTime;
use tracing::field::{Field, Visit};
use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Metadata, Subscriber};
use tracing_subscriber::filter::Targets;

struct ToLog(Targets);

/// Connects `tracing` with the event log, unless the process has its own subscriber.
pub(super) fn install(filter: Targets) {
    let _ = tracing::subscriber::set_global_default(ToLog(filter));
}

impl Subscriber for ToLog {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.is_event() && self.0.would_enable(metadata.target(), metadata.level())
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}

    fn record_follows_from(&self, _: &Id, _: &Id) {}

    fn event(&self, event: &Event<'_>) {
        let level = *event.metadata().level();
        let mut line = Line::new(SystemTime::now(), level, "");
        event.record(&mut Fields(&mut line));
        put(Entry::Line(line));
    }

    fn enter(&self, _: &Id) {}

    fn exit(&self, _: &Id) {}
}

struct Fields<'a>(&'a mut Line);

impl Fields<'_> {
    fn add(&mut self, field: &Field, text: String) {
        match field.name() {
            "message" => self.0.event = text,
            name => self.0.fields.push((name, Value::Text(text))),
        }
    }
}

impl Visit for Fields<'_> {
    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        let mut text = String::new();
        // Writing to a string fails only if the value's own formatting fails. Then use the text so far.
        let _ = fmt::write(&mut text, format_args!("{value:?}"));
        self.add(field, text);
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        self.add(field, value.to_owned());
    }

    fn record_u64(&mut self, field: &Field, value: u64) {
        self.0.fields.push((field.name(), Value::Number(value)));
    }
}
