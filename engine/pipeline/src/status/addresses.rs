//! The advertised addresses of the cluster's nodes (decision 0074).
//!
//! **Invariant:** only a node itself raises the version of its entry, and the highest version wins. So all tables
//! converge, whatever the order of the gossip.

use lockstep_runtime::host_port::{HOST_PORT_LENGTH_MAX, HostPort, HostPortError};
use std::fmt;
use std::str::FromStr;
use std::sync::{Mutex, MutexGuard};
use thiserror::Error;

/// The capacity of the table. All members and all fenced nodes fit.
pub const ADDRESSES_MAX: usize = 64;

/// Where a node is. As text, in gossip and on disk, it is the four fields with spaces between them.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NodeAddress {
    pub node: u64,
    /// The node raises it whenever its addresses change. 0: from another node's configuration file.
    pub version: u64,
    /// For connections from peers.
    pub peer: HostPort,
    /// To which clients are redirected while the node is the leader.
    pub clients: HostPort,
}

impl NodeAddress {
    /// The length of the longest text.
    pub const LENGTH_MAX: usize = 2 * (20 + HOST_PORT_LENGTH_MAX) + 3;

    /// Whether both have the same addresses, whatever their versions.
    pub fn is_at(&self, other: &Self) -> bool {
        self.peer == other.peer && self.clients == other.clients
    }
}

impl fmt::Display for NodeAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let node = self.node;
        let version = self.version;
        write!(f, "{node} {version} {} {}", self.peer, self.clients)
    }
}

/// Why a text is not a [`NodeAddress`].
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum NodeAddressError {
    #[error("{text:?} is not NODE VERSION HOST:PORT HOST:PORT")]
    Malformed { text: String },
    #[error(transparent)]
    HostPort(#[from] HostPortError),
}

impl FromStr for NodeAddress {
    type Err = NodeAddressError;

    fn from_str(text: &str) -> Result<Self, NodeAddressError> {
        let invalid = || NodeAddressError::Malformed { text: text.to_owned() };
        let [node, version, peer, clients] = text.split(' ').collect::<Vec<_>>()[..] else {
            return Err(invalid());
        };
        let node = node.parse().ok().filter(|node| *node != 0);
        Ok(Self {
            node: node.ok_or_else(invalid)?,
            version: version.parse().map_err(|_| invalid())?,
            peer: peer.parse()?,
            clients: clients.parse()?,
        })
    }
}

/// The address table. Consensus writes it; order entry, control and the hard-state writer read it. It is not on the
/// order path.
#[derive(Debug, Default)]
pub struct Addresses(Mutex<Vec<NodeAddress>>);

impl Addresses {
    fn lock(&self) -> MutexGuard<'_, Vec<NodeAddress>> {
        self.0.lock().unwrap_or_else(|e| e.into_inner())
    }

    pub fn all(&self) -> Vec<NodeAddress> {
        self.lock().clone()
    }

    pub fn get(&self, node: u64) -> Option<NodeAddress> {
        self.lock().iter().find(|known| known.node == node).cloned()
    }

    /// The client address of a node, if known.
    pub fn clients(&self, node: u64) -> Option<String> {
        self.get(node).map(|known| known.clients.to_string())
    }

    /// Adds an unknown node, or replaces an entry with a lower version. Returns whether the table has changed. A full
    /// table evicts the lowest id that is not `is_needed`, if the new id is needed or higher.
    pub fn merge(&self, received: NodeAddress, is_needed: impl Fn(u64) -> bool) -> bool {
        let mut all = self.lock();
        if let Some(known) = all.iter_mut().find(|known| known.node == received.node) {
            let is_newer = received.version > known.version;
            if is_newer {
                *known = received;
            }
            return is_newer;
        }
        let node = received.node;
        all.push(received);
        if all.len() <= ADDRESSES_MAX {
            return true;
        }
        let nodes = all.iter().map(|known| known.node);
        let evicted = nodes.min_by_key(|node| (is_needed(*node), *node));
        all.retain(|known| Some(known.node) != evicted);
        evicted != Some(node)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(text: &str) -> NodeAddress {
        let address: NodeAddress = text.parse().unwrap();
        assert_eq!(address.to_string(), text);
        address
    }

    #[test]
    fn the_highest_version_wins_in_any_order() {
        let updates = ["1 0 a:1 a:2", "1 1 b:1 b:2", "1 2 [::1]:1 c:2"].map(address);
        for order in [[0, 1, 2], [2, 1, 0], [1, 2, 0]] {
            let table = Addresses::default();
            for at in order {
                table.merge(updates[at].clone(), |_| true);
                assert!(!table.merge(updates[at].clone(), |_| true));
            }
            assert_eq!(table.all(), updates[2..]);
        }
        for text in ["", "0 1 a:1 a:2", "1 a:1 a:2", "1 1 a:1 a", "1 1 a:1 a:2 "] {
            assert!(text.parse::<NodeAddress>().is_err(), "{text}");
        }
    }

    #[test]
    fn a_full_table_evicts_the_oldest_former_member() {
        let table = Addresses::default();
        let merge = |node| table.merge(address(&format!("{node} 1 a:1 a:2")), |node| node == 1);
        assert!((1..=ADDRESSES_MAX + 1).all(merge));
        assert!(table.get(1).is_some() && table.get(2).is_none() && table.get(3).is_some());
        assert!(!merge(2), "gossip about it must not circulate for ever");
        assert_eq!(table.all().len(), ADDRESSES_MAX);
    }
}
