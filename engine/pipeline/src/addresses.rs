//! Where the nodes of a group are: as the configuration says, and as the nodes tell each other. So a file that lacks a member does
//! not keep two nodes apart.

use std::net::SocketAddr;
use std::sync::{Mutex, MutexGuard};

/// The longest address of clients that nodes tell each other. A longer one must be in the file.
pub const CLIENTS_LENGTH_MAX: usize = 24;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NodeAddress {
    pub node: u64,
    /// Where other nodes connect.
    pub link: SocketAddr,
    /// Where clients connect, as they are told by nodes that do not lead. Empty: not known.
    pub clients: String,
}

/// Shared by consensus, gateway and operator. Nobody reads it for an order.
#[derive(Debug, Default)]
pub struct Addresses(Mutex<Vec<NodeAddress>>);

impl Addresses {
    fn lock(&self) -> MutexGuard<'_, Vec<NodeAddress>> {
        self.0.lock().unwrap_or_else(|e| e.into_inner())
    }

    pub fn all(&self) -> Vec<NodeAddress> {
        self.lock().clone()
    }

    /// Where clients of a node connect, if it is known.
    pub fn clients(&self, node: u64) -> Option<String> {
        let known = self.lock();
        let known = known.iter().find(|known| known.node == node);
        known
            .map(|known| known.clients.clone())
            .filter(|clients| !clients.is_empty())
    }

    /// Takes note of a node that is not known yet, or only in part. Returns whether this was news.
    pub fn learn(&self, told: NodeAddress) -> bool {
        let mut known = self.lock();
        match known.iter_mut().find(|known| known.node == told.node) {
            Some(known) if known.clients.is_empty() && !told.clients.is_empty() => {
                known.clients = told.clients;
                true
            }
            Some(_) => false,
            None => {
                known.push(told);
                true
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_file_counts_and_others_complete_it() {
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
