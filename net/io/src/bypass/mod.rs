//! Kernel bypass: the frames of quick sessions go directly between the network card and this process, without the
//! kernel's network stack. The kernel opens and closes every connection, and can take each of them back at any moment.
//!
//! Read in this order:
//! - `carrier`: who carries which connection, and the duty cycle
//! - `arrivals`: which frame goes where
//! - `changes`: takes connections from the kernel and returns them
//! - `flow`: TCP for the normal case, as a pure state machine
//! - `frame`: the bytes on the wire
//! - `habit`: when user space may take a connection
//! - `watcher`: resets the bypassed connections of a killed venue
//!
//! `table` finds a connection by the addresses in a frame. The other files each contain one part of the kernel's interface: `queue` (AF_XDP), `bpf` and `program` (which frames
//! come to this process), `repair` (a connection's state in the kernel), `returned` (frames that are passed to the
//! kernel), `card` and `netlink` (properties of a card). `fitness` says before the start whether all this can work,
//! partly by running it once (`self_test`). `capabilities` drops what is not needed afterwards.
//! `capture` copies frames for tcpdump, and `bare`, `loss` and `wire` are for measurements and tests.

mod arrivals;
mod bare;
mod bpf;
mod capabilities;
mod capture;
mod card;
mod carrier;
mod changes;
mod driver;
mod fitness;
mod flow;
#[cfg(test)]
mod flow_tests;
mod frame;
pub mod fuzz;
mod habit;
mod loss;
mod netlink;
mod program;
mod queue;
mod repair;
mod requests;
mod returned;
mod self_test;
mod table;
mod watcher;
mod wire;

pub use bare::BareCard;
pub use bpf::XdpMode;
pub use capabilities::{Retain, drop_bypass_capabilities};
pub use capture::pcap_header;
pub use card::{Card, card_of};
pub use carrier::{BypassReport, BypassStats, Carriage};
pub(crate) use carrier::{Carrier, Lender};
pub use driver::BypassDriver;
pub use fitness::{BypassFinding, Fitness, examine_bypass, require_bypass};
pub use frame::Why;
pub use loss::PacketLoss;
pub use repair::FallbackError;
pub use requests::{BypassOrder, BypassRequests, BypassView};
pub use wire::VirtualWire;
