//! A venue with kernel bypass on a virtual network.

use crate::flow::Flow;
use crate::support::fixture::plan;
use crate::support::wait::wait_until;
use crate::venue::VenueOptions;
use lockstep_admin_api::client::AdminClient;
use lockstep_admin_api::protocol::{BypassStatus, Command};
use lockstep_xdp::VirtualWire;
use std::time::Duration;

const SESSIONS: u32 = 3;

/// A virtual network for this test's thread. Prints the reason and returns `None` if the host does
/// not allow it.
pub fn wire() -> Option<VirtualWire> {
    let wire = VirtualWire::new(1);
    if let Err(error) = &wire {
        eprintln!("SKIP: kernel bypass needs root and `ip`: {error}");
    }
    wire.ok()
}

pub fn bypass_plan(bypass: &str) -> VenueOptions {
    VenueOptions {
        sessions: SESSIONS,
        listen: format!("{}:0", VirtualWire::VENUE),
        network: format!("bypass = \"{bypass}\""),
        ..plan()
    }
}

/// Trades until `done` accepts the bypass status. A session is bypassed only after a quiet moment,
/// which can take a while on a busy host.
pub fn trade_until(flow: &mut Flow, admin: &mut AdminClient, what: &str, done: impl Fn(&BypassStatus) -> bool) {
    wait_until(what, || {
        let trade = flow.trade(Duration::from_millis(50), 400, &mut |_| true);
        trade.expect("trading continues");
        done(&admin.ask(Command::ShowBypass, None).expect("the status"))
    });
}
