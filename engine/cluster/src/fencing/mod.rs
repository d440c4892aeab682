//! Fencing after a forced promotion: the nodes of the old timeline must stop, and must never start again (decision
//! 0040).

pub mod fenced_nodes;
pub mod marker;
pub mod timeline;
