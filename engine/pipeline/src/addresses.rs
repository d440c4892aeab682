//! Addresses of the cluster's nodes, from the configuration and from gossip. Two nodes can
//! therefore connect even if a configuration file omits one of them.

use std::net::SocketAddr;
use std::sync::{Mutex, MutexGuard};

/// Longest client address that is gossiped. A longer one must be in the configuration file.
pub const CLIENTS_LENGTH_MAX: usize = 24;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NodeAddress {
    pub node: u64,
    /// Address for peer connections.
    pub link: SocketAddr,
    /// Client address, to which non-leaders redirect. Empty if unknown.
    pub clients: String,
}

/// The address table, shared by consensus, order entry and the control thread. Not on the order
/// path.
#[derive(Debug, Default)]
pub struct Addresses(Mutex<Vec<NodeAddress>>);

impl Addresses {
    fn lock(&self) -> MutexGuard<'_, Vec<NodeAddress>> {
        self.0.lock().unwrap_or_else(|e| e.into_inner())
    }

    pub fn all(&self) -> Vec<NodeAddress> {
        self.lock().clone()
    }

    /// The client address of a node, if known.
    pub fn clients(&self, node: u64) -> Option<String> {
        let known = self.lock();
        let known = known.iter().find(|known| known.node == node);
        known
            .map(|known| known.clients.clone())
            .filter(|clients| !clients.is_empty())
    }

    /// Adds an unknown node, or the missing client address of a known one. Returns whether the
    /// table changed.
    pub fn learn(&self, address: NodeAddress) -> bool {
        let mut known = self.lock();
        match known.iter_mut().find(|known| known.node == address.node) {
            Some(known) if known.clients.is_empty() && !address.clients.is_empty() => {
                known.clients = address.clients;
                true
            }
            Some(_) => false,
            None => {
                known.push(address);
                true
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gossip_completes_but_never_overrides_addresses() {
        let address = |node, port, clients: &str| NodeAddress {
            node,
            link: SocketAddr::from(([10, 0, 0, 1], port)),
            clients: clients.to_owned(),
        };
        let addresses = Addresses::default();
        assert!(addresses.learn(address(1, 7, "a:1")));
        assert!(!addresses.learn(address(1, 8, "b:1")));
        assert!(addresses.learn(address(2, 7, "")));
        assert_eq!(addresses.clients(2), None);
        assert!(addresses.learn(address(2, 8, "b:2")));
        assert_eq!(addresses.clients(2).as_deref(), Some("b:2"));
        let expected = [address(1, 7, "a:1"), address(2, 7, "b:2")];
        assert_eq!(addresses.all(), expected);
    }
}
