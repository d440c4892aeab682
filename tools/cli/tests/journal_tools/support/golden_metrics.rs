//! Writes the golden metrics file.

use lockstep_runtime::counters::histogram::record;
use lockstep_runtime::counters::{ChecksumKind, CounterId, Counters, Severity};
use lockstep_runtime::health::NodeState;
use std::path::Path;

pub const NAME: &str = "node.metrics";
pub const GATEWAY_NAME: &str = "gateway.metrics";

pub fn bless(target: &Path) {
    write(&target.join(NAME));
    write_for_gateway(&target.join(GATEWAY_NAME));
}

pub fn write_for_gateway(path: &Path) {
    let staged = Counters::stage_for_gateway(path, Path::new("/golden/gateway.toml"));
    staged.unwrap().1.publish().unwrap();
}

/// Writes a value into each kind of cell.
pub fn write(path: &Path) {
    let counters = Counters::create_for_node(path, Path::new("/golden/data")).unwrap();
    counters.state().set(NodeState::Running as u64);
    counters.heartbeat().set(31);
    counters.counter(CounterId::Records).set(32);
    counters.labelled(CounterId::OrdersRejected, "halted").set(33);
    counters.peers(CounterId::ReplicationLag).set([(2, 34), (3, 35)].into_iter());
    for duration_ns in [36, 37_000, 38_000_000] {
        record(counters.histogram("total").cells(), duration_ns, 2);
    }
    counters.warnings().push(39, Severity::Error, "an error");
    for kind in ChecksumKind::ALL {
        for (index, checksum) in checksums(kind) {
            counters.checksums(kind).record(index, checksum);
        }
    }
}

pub fn checksums(kind: ChecksumKind) -> [(u64, u64); 2] {
    [4_095, 4_096].map(|index| (index, index << 8 | kind as u64))
}
