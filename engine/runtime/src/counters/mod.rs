//! The metrics file: counters, gauges, histograms, the node's state and its last warnings, in shared memory.
//!
//! Each cell has one writing thread, and any process of the node's group can read the file without cost for the node
//! (decision 0092). `table.rs` lists the metrics, and `layout.rs` defines the format.

mod checksums;
pub mod histogram;
mod layout;
mod location;
mod mapping;
mod sample;
mod table;
#[cfg(test)]
mod tests;
mod view;
mod warnings;
mod writer;

pub use checksums::{CHECKSUM_SLOTS, ChecksumHistory, ChecksumKind};
pub use location::{counters_path, counters_path_unresolved, remove_orphans, resolved};
pub use sample::{CounterValue, Metric, Sample, Series};
pub use table::{
    CAPACITIES, COUNTERS, CounterId, DISCONNECT_CAUSES, Definition, HEALTH_FAULTS, MetricType, PEERS_MAX, QUEUES,
    ROLES, STAGES, Shape,
};
pub use view::{CounterOffset, CountersView, read_counter};
pub use warnings::{Severity, WARNINGS_MAX, Warning, WarningWriter};
pub use writer::{Counter, Counters, HistogramCells, NamedCounter, PeerGauges, SeriesName, StagedFile, is_in_use};
