//! Fills segments, and takes snapshots.

use crate::cluster::Cluster;
use crate::support::fixture::plan;
use crate::support::process::run;
use crate::support::raw::{Raw, bid, cancel, packet};
use crate::support::wait::wait_until;
use crate::venue::{VenueDir, VenueOptions};
use lockstep_runtime::counters::CounterId;
use lockstep_test_support::sized;
use serde_json::Value;

pub const SNAPSHOTS: &str = "[[thread]]\nidle = \"park\"\nagents = [\"snapshot\"]";

pub fn data(directory: &VenueDir) -> String {
    directory.data().to_str().expect("UTF-8").to_owned()
}

/// Runs `snapshot take`. Returns its exit code, its JSON output and its standard error.
pub fn take(directory: &VenueDir, more: &[&str]) -> (i32, Value, String) {
    let data = data(directory);
    let log_buffer = directory.log_buffer();
    let log_buffer = log_buffer.to_str().expect("UTF-8");
    let mut arguments = vec!["snapshot", "take", &data, "--json", "--log-buffer", log_buffer];
    arguments.extend(more);
    let output = run(&arguments);
    let printed = String::from_utf8_lossy(&output.stderr).into_owned();
    let taken = serde_json::from_slice(&output.stdout).unwrap_or(Value::Null);
    (output.status.code().unwrap_or(-1), taken, printed)
}

/// Takes a snapshot of the whole log on each node. The clients must be idle.
pub fn take_on_all(cluster: &Cluster) {
    // An acknowledgement needs only a quorum, and `take` reads only what is committed and in the node's segments.
    wait_until("the whole log on each disk", || {
        let ids = [CounterId::AppliedIndex, CounterId::DurablePosition];
        let ends = Vec::from_iter(cluster.nodes.iter().map(|node| ids.map(|id| node.counter(id))));
        ends.iter().all(|end| *end == ends[0])
    });
    for node in &cluster.nodes {
        let (code, _, printed) = take(&node.directory, &["--in-process"]);
        assert_eq!(code, 0, "{printed}");
    }
}

/// Enough orders to fill more than a segment of 2 MiB.
pub const ORDERS: u32 = 22_000;

/// Enters and cancels [`ORDERS`] orders, many at a time.
pub fn fill(client: &mut Raw, from: u32) {
    enter_and_cancel(client, from, ORDERS);
}

/// A venue whose segments are so small that [`fill_a_segment`] enters more than one holds.
pub fn small_segments() -> VenueOptions {
    let more = format!("batch_bytes_max = 131072\n{}", plan().more);
    sized(VenueOptions { segment_bytes: 1 << 20, more, ..plan() }, VenueOptions { segment_bytes: 2 << 20, ..plan() })
}

pub fn fill_a_segment(client: &mut Raw) {
    enter_and_cancel(client, 1, sized(ORDERS / 2, ORDERS));
}

fn enter_and_cancel(client: &mut Raw, from: u32, orders: u32) {
    const BURST: u32 = 200;
    for first in (from..from + orders).step_by(BURST as usize) {
        let mut bytes = Vec::new();
        for user_ref in first..first + BURST {
            bytes.extend(packet(&bid(user_ref)));
            bytes.extend(packet(&cancel(user_ref)));
        }
        client.send(&bytes);
        client.receive_for(b'C', first + BURST - 1);
    }
}
