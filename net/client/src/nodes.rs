//! Chooses the node of a cluster to which sessions connect, from redirects and failures
//! (docs/reference/wire-protocol.md).

use std::net::SocketAddr;

/// Redirects add addresses up to this number. Beyond it, they replace the last one.
const NODES_MAX: usize = 64;

/// The client addresses of a cluster, and which of them is believed to be the leader's.
#[derive(Debug, Default)]
pub(crate) struct Nodes {
    all: Vec<SocketAddr>,
    leader: usize,
    /// The last redirect and its address, so that a host name is not resolved for each session.
    resolved: Option<(String, SocketAddr)>,
}

impl Nodes {
    pub fn new(all: &[SocketAddr]) -> Self {
        Self { all: all.to_vec(), ..Self::default() }
    }

    /// `None` if there are no nodes.
    pub fn leader(&self) -> Option<SocketAddr> {
        self.all.get(self.leader).copied()
    }

    pub fn count(&self) -> usize {
        self.all.len()
    }

    /// The node at `address` is not the leader, or is unreachable. `redirect` is the text of its Debug packet, if it
    /// sent one. Blocks while it resolves a host name.
    pub fn handle_failure(&mut self, address: SocketAddr, redirect: Option<&str>) {
        if let Some(leader) = redirect.and_then(|text| self.resolve(text)) {
            self.leader = self.all.iter().position(|known| *known == leader).unwrap_or_else(|| {
                self.all.truncate(NODES_MAX - 1);
                self.all.push(leader);
                self.all.len() - 1
            });
        } else if self.leader() == Some(address) {
            // Sessions that fail together move on by one node, not by one each.
            self.leader = (self.leader + 1) % self.all.len();
            self.resolved = None;
        }
    }

    /// The address in `node 2 leads: HOST:PORT`. Of several, one that is known already, or else the first.
    fn resolve(&mut self, text: &str) -> Option<SocketAddr> {
        if self.resolved.as_ref().is_none_or(|(last, _)| last != text) {
            let (_, address) = text.split_once(" leads: ")?;
            let found = lockstep_net::resolve_address(address.trim()).ok()?.into_iter();
            let best = found.min_by_key(|it| (!self.all.contains(it), it.is_ipv6()))?;
            self.resolved = Some((text.to_owned(), best));
        }
        self.resolved.as_ref().map(|(_, address)| *address)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn follows_redirects_and_rotates_on_failures() {
        let [one, two, three] = [1, 2, 3].map(|port| SocketAddr::from(([127, 0, 0, 1], port)));
        let mut nodes = Nodes::new(&[one, two]);
        for (failed, redirect, next) in [
            (one, None, two),
            (one, None, two),
            (two, Some("no leader elected: retry on this node or another"), one),
            (one, Some("node 3 leads: 127.0.0.1:3"), three),
            (three, Some("node 2 leads: localhost:2"), two),
            (two, Some("node 2 leads: no port"), three),
            (three, None, one),
        ] {
            nodes.handle_failure(failed, redirect);
            assert_eq!(nodes.leader(), Some(next), "{failed} {redirect:?}");
        }
    }
}
