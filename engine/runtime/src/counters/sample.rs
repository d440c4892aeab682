//! The content of a metrics file at one moment, decoded from a copy that is not trusted.

use super::layout::{ABSENT, Descriptor, HISTOGRAM_WORDS, NAME_WORDS, parse_schema};
use super::table::{CounterId, MetricType};
use super::warnings::{self, Warning};
use crate::counters::histogram::Distribution;
use std::io;

/// The percentiles in a flat listing.
const QUANTILES: [f64; 4] = [0.5, 0.99, 0.999, 1.0];

/// Everything in a metrics file of any release. Names, labels and help texts are printable ASCII without backslashes.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Sample {
    /// The node's process id, in its own namespace.
    pub process: u64,
    /// In file order, with distinct names.
    pub metrics: Vec<Metric>,
    /// Oldest first.
    pub warnings: Vec<Warning>,
}

/// A metric family.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Metric {
    pub id: u32,
    /// Without the prefix `lockstep_`. That of a counter includes `_total`.
    pub name: String,
    pub help: String,
    pub metric_type: MetricType,
    /// A stored integer divided by 10 to this power, at most 9, is the value in the base unit.
    pub decimals: u8,
    /// The name of the label; empty if there is none.
    pub label: String,
    /// The series that exist now, with distinct label values. There may be none.
    pub series: Vec<Series>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Series {
    /// Empty if the metric has no label.
    pub label_value: String,
    /// The stored integer; for a histogram the number of observations.
    pub value: u64,
    /// The cells of a histogram; otherwise empty.
    pub cells: Vec<u64>,
}

impl Series {
    /// The observations of a histogram since the node started.
    pub fn distribution(&self) -> Distribution {
        Distribution::from_cells(self.cells.iter().copied())
    }
}

/// One number of a flat listing.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CounterValue {
    pub id: u32,
    /// With its labels, as in `role{role="leader"}`.
    pub name: String,
    pub metric_type: MetricType,
    pub value: u64,
    /// As [`Metric::decimals`].
    pub decimals: u8,
}

impl Sample {
    /// Decodes a copy of a file's words.
    ///
    /// # Errors
    /// It is no metrics file, has another format version, or its schema is damaged.
    pub fn parse(words: &[u64]) -> io::Result<Self> {
        Ok(Self::with_schema(&parse_schema(words)?, words))
    }

    /// `schema` must be from a file of this length.
    pub(super) fn with_schema(schema: &[Descriptor], words: &[u64]) -> Self {
        let mut names = std::collections::BTreeSet::new();
        let distinct = schema.iter().filter(|it| names.insert(it.name.as_str()));
        Self {
            process: words[2],
            metrics: distinct.map(|it| Metric::read(it, words)).collect(),
            warnings: warnings::parse(words),
        }
    }

    /// `None` if the node's release does not have this metric.
    pub fn metric(&self, id: CounterId) -> Option<&Metric> {
        self.metrics.iter().find(|metric| metric.id == id as u32)
    }

    /// The stored integer, summed over all series. `None` if there is no series.
    pub fn value(&self, id: CounterId) -> Option<u64> {
        let values = self.metric(id)?.series.iter().map(|series| series.value);
        values.reduce(u64::saturating_add)
    }

    /// The series with this label value, if it exists now.
    pub fn series(&self, id: CounterId, label_value: &str) -> Option<&Series> {
        self.metric(id)?.series.iter().find(|series| series.label_value == label_value)
    }

    /// Every series as a name and a number; a histogram as its count and percentiles.
    pub fn values(&self) -> Vec<CounterValue> {
        let mut values = Vec::new();
        for metric in &self.metrics {
            for series in &metric.series {
                metric.list(series, &mut values);
            }
        }
        values
    }
}

impl Metric {
    fn read(descriptor: &Descriptor, words: &[u64]) -> Self {
        let mut seen = std::collections::BTreeSet::new();
        let read = |(label_value, at): (&str, usize)| {
            let is_numbered = label_value.is_empty() && !descriptor.label.is_empty();
            let label_value = if is_numbered { stored_label(&words[at..]) } else { label_value.to_owned() };
            let (value, cells) = if descriptor.metric_type == MetricType::Histogram {
                let cells = &words[at..at + HISTOGRAM_WORDS];
                let buckets = cells[..crate::counters::histogram::BUCKETS].iter().copied();
                (buckets.fold(0, u64::saturating_add), cells.to_vec())
            } else {
                (words[at], Vec::new())
            };
            // While the writer moves peers between slots, an id can be 0 or appear twice.
            let exists = value != ABSENT && !(is_numbered && words[at + 1] == 0);
            (exists && seen.insert(label_value.clone())).then_some(Series { label_value, value, cells })
        };
        Self {
            id: descriptor.id,
            name: descriptor.name.clone(),
            help: descriptor.help.clone(),
            metric_type: descriptor.metric_type,
            decimals: descriptor.decimals,
            label: descriptor.label.clone(),
            series: descriptor.series().filter_map(read).collect(),
        }
    }

    fn list(&self, series: &Series, values: &mut Vec<CounterValue>) {
        let label = format!("{}=\"{}\"", self.label, series.label_value);
        let mut push = |name: String, value, decimals| {
            values.push(CounterValue { id: self.id, name, metric_type: self.metric_type, value, decimals });
        };
        let name = &self.name;
        if self.metric_type == MetricType::Histogram {
            push(format!("{name}_count{{{label}}}"), series.value, 0);
            let distribution = series.distribution();
            for quantile in QUANTILES {
                if let Some(value) = distribution.quantile_ns(quantile) {
                    push(format!("{name}{{{label},quantile=\"{quantile}\"}}"), value, self.decimals);
                }
            }
        } else if self.label.is_empty() {
            push(name.clone(), series.value, self.decimals);
        } else {
            push(format!("{name}{{{label}}}"), series.value, self.decimals);
        }
    }
}

/// The label value that the writer has stored after the value of a series: a valid name, or else a number.
fn stored_label(series: &[u64]) -> String {
    let bytes = series[NAME_WORDS].iter().flat_map(|word| word.to_le_bytes());
    let name: String = bytes.take_while(|byte| *byte != 0).map(char::from).collect();
    let is_valid = !name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
    if is_valid { name } else { series[1].to_string() }
}
