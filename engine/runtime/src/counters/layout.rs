//! The format of the metrics file: little-endian words of 8 bytes.
//!
//! ```text
//! word 0      magic "LKSCOUNT" · version 1 · process id · first word of the schema · bytes of the schema
//!             · first word of the checksums · slots of a ring · number of rings
//! word 16     node state · heartbeat (`crate::health`)
//! word 32     path of the data directory or of a gateway's configuration, 4,096 bytes, padded with zeros
//! word 544    ring of warnings (`warnings.rs`)
//! then        series; each begins at a multiple of 16 words, so that no two share a cache line
//! then        schema: one line of text per metric, with fields separated by tabs:
//!             id · name · type · decimals · first word · label · label values, separated by commas · help
//! then        rings of checksums (`checksums.rs`)
//! ```
//! A counter or gauge is one word, and `u64::MAX` means that the series does not exist now. If a metric has a label and
//! a value of it is empty, the next word is that value, as a number. If the four words after that are not zero,
//! they have the value as a name, padded with zeros; a reader of release 0.4.0 shows the number. A histogram has the
//! cells of `crate::counters::histogram`.

use super::checksums::{CHECKSUM_SLOTS, ChecksumKind, RING_WORDS};
use super::table::{COUNTERS, CounterId, Definition, MetricType};
use std::fmt::Write;
use std::io;
use std::sync::LazyLock;

pub(super) const MAGIC: u64 = u64::from_le_bytes(*b"LKSCOUNT");
pub(super) const VERSION: u64 = 1;
pub(super) const CHECKSUM_FIELDS_AT: usize = 5;
pub(super) const STATE_AT: usize = 16;
pub(super) const HEARTBEAT_AT: usize = 17;
pub(super) const DIRECTORY_AT: usize = 32;
pub(super) const WARNINGS_AT: usize = DIRECTORY_AT + 512;
pub(super) const WARNING_WORDS: usize = 64;
pub(super) const WARNING_SLOTS: usize = 64;
pub(super) const SERIES_AT: usize = WARNINGS_AT + WARNING_SLOTS * WARNING_WORDS;
pub(super) const HISTOGRAM_WORDS: usize = crate::counters::histogram::CELLS;
/// The words of a series that has a name, counted from its value.
pub(super) const NAME_WORDS: std::ops::Range<usize> = 2..6;
pub(super) const ABSENT: u64 = u64::MAX;
/// Limits what a damaged file can make a reader allocate.
pub(super) const FILE_BYTES_MAX: u64 = 4 << 20;
const LINE_WORDS: usize = 16;
const _: () = assert!(SERIES_AT.is_multiple_of(LINE_WORDS));

/// Words from one series of a metric to the next.
pub(super) fn stride(metric_type: MetricType) -> usize {
    match metric_type {
        MetricType::Histogram => HISTOGRAM_WORDS.next_multiple_of(LINE_WORDS),
        MetricType::Counter | MetricType::Gauge => LINE_WORDS,
    }
}

/// One line of the schema.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Descriptor {
    pub id: u32,
    pub name: String,
    pub metric_type: MetricType,
    pub decimals: u8,
    pub start: usize,
    pub label: String,
    pub label_values: Vec<String>,
    pub help: String,
}

impl Descriptor {
    /// The label value and the first word of each series.
    pub fn series(&self) -> impl Iterator<Item = (&str, usize)> {
        let starts = (self.start..).step_by(stride(self.metric_type));
        self.label_values.iter().map(String::as_str).zip(starts)
    }

    fn end(&self) -> usize {
        self.start + self.label_values.len() * stride(self.metric_type)
    }

    /// `None` unless every field is safe to print and to export without escaping.
    fn parse(line: &str) -> Option<Self> {
        let fields: [&str; 8] = *Vec::from_iter(line.split('\t')).first_chunk()?;
        let [id, name, metric_type, decimals, start, label, values, help] = fields;
        let is_name = |text: &str| text.bytes().all(|b| matches!(b, b'a'..=b'z' | b'_'));
        let is_value = |b: u8| b.is_ascii_alphanumeric() || b"_.+-,".contains(&b);
        let is_text = |b: u8| matches!(b, b' '..=b'~') && b != b'\\';
        let is_valid = !name.is_empty()
            && is_name(name)
            && is_name(label)
            && (!label.is_empty() || values.is_empty())
            && values.bytes().all(is_value)
            && help.bytes().all(is_text);
        is_valid.then_some(Self {
            id: id.parse().ok()?,
            name: name.to_owned(),
            metric_type: MetricType::ALL.into_iter().find(|it| it.name() == metric_type)?,
            decimals: decimals.parse().ok().filter(|decimals| *decimals <= 9)?,
            start: start.parse::<u32>().ok()? as usize,
            label: label.to_owned(),
            label_values: values.split(',').map(str::to_owned).collect(),
            help: help.to_owned(),
        })
    }
}

/// Where this release puts its metrics.
#[derive(Debug)]
pub(super) struct Layout {
    /// In the order of [`COUNTERS`].
    pub descriptors: Vec<Descriptor>,
    schema_at: usize,
    schema: String,
}

pub(super) static LAYOUT: LazyLock<Layout> = LazyLock::new(|| Layout::new(Definition::is_of_node));
pub(super) static GATEWAY_LAYOUT: LazyLock<Layout> = LazyLock::new(|| Layout::new(Definition::is_of_gateway));

impl Layout {
    fn new(is_included: fn(&Definition) -> bool) -> Self {
        let mut descriptors = Vec::new();
        let mut schema = String::new();
        let mut start = SERIES_AT;
        for Definition { id, name, shape, help } in COUNTERS.iter().filter(|it| is_included(it)) {
            let line = format!(
                "{}\t{name}\t{}\t{}\t{start}\t{}\t{}\t{help}",
                *id as u32,
                shape.metric_type.name(),
                shape.decimals,
                shape.label,
                shape.label_values().join(",")
            );
            let descriptor = Descriptor::parse(&line).expect("the table has only valid rows");
            start = descriptor.end();
            descriptors.push(descriptor);
            // Writing to a string cannot fail.
            let _ = writeln!(schema, "{line}");
        }
        Self { descriptors, schema_at: start, schema }
    }

    pub fn descriptor(&self, id: CounterId) -> &Descriptor {
        let found = self.descriptors.iter().find(|it| it.id == id as u32);
        found.expect("this kind of process has the metric")
    }

    /// The first word of the rings of checksums, and the end of everything else.
    pub fn checksums_at(&self) -> usize {
        (self.schema_at + self.schema.len().div_ceil(8)).next_multiple_of(LINE_WORDS)
    }

    /// The content of a new file. `directory` is left out if it is too long.
    pub fn initial_bytes(&self, directory: &[u8], heartbeat_ns: u64) -> Vec<u8> {
        let mut bytes = vec![0; 8 * self.schema_at];
        let mut set = |at: usize, word: u64| bytes[8 * at..8 * at + 8].copy_from_slice(&word.to_le_bytes());
        let process = std::process::id().into();
        let header = [
            MAGIC,
            VERSION,
            process,
            self.schema_at as u64,
            self.schema.len() as u64,
            self.checksums_at() as u64,
            CHECKSUM_SLOTS as u64,
            ChecksumKind::ALL.len() as u64,
        ];
        for (at, word) in header.into_iter().enumerate() {
            set(at, word);
        }
        set(HEARTBEAT_AT, heartbeat_ns);
        set(self.descriptor(CounterId::BuildInfo).start, 1);
        for descriptor in &self.descriptors {
            let is_optional = |it: &Definition| it.id as u32 == descriptor.id && it.shape.is_optional;
            if COUNTERS.iter().any(is_optional) {
                descriptor.series().for_each(|(_, at)| set(at, ABSENT));
            }
        }
        if directory.len() < 8 * (WARNINGS_AT - DIRECTORY_AT) {
            bytes[8 * DIRECTORY_AT..][..directory.len()].copy_from_slice(directory);
        }
        bytes.extend_from_slice(self.schema.as_bytes());
        let words = self.checksums_at() + ChecksumKind::ALL.len() * RING_WORDS;
        bytes.resize(8 * words, 0);
        bytes
    }
}

pub(super) fn invalid(what: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what.into())
}

/// Reads the schema of any release. Every series of the result lies inside `words`, and no two overlap.
pub(super) fn parse_schema(words: &[u64]) -> io::Result<Vec<Descriptor>> {
    let &[MAGIC, version, _, schema_at, schema_bytes, ..] = words else {
        return Err(invalid("not a metrics file"));
    };
    if version != VERSION {
        let what =
            format!("metrics file of format {version}: this binary reads format {VERSION}; use the node's binary");
        return Err(invalid(what));
    }
    let damaged = || invalid("the schema of the metrics file is damaged");
    let schema_at = schema_at as usize;
    let text = words.get(schema_at..).filter(|_| schema_at >= SERIES_AT).ok_or_else(damaged)?;
    let text = text.iter().take(schema_bytes.div_ceil(8) as usize);
    let text: Vec<u8> = text.flat_map(|word| word.to_le_bytes()).collect();
    let text = text.get(..schema_bytes as usize).ok_or_else(damaged)?;
    let mut end = SERIES_AT;
    let parse = |line| {
        let descriptor = Descriptor::parse(line)?;
        let follows = descriptor.start >= end;
        end = descriptor.end();
        (follows && end <= schema_at).then_some(descriptor)
    };
    let lines = std::str::from_utf8(text).map_err(|_| damaged())?.lines();
    // A later release may add fields and types.
    let is_known = |name| MetricType::ALL.iter().any(|it| it.name() == name);
    let lines = lines.filter(|line| line.split('\t').nth(2).is_none_or(is_known));
    lines.map(parse).collect::<Option<_>>().ok_or_else(damaged)
}
