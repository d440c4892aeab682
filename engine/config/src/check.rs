//! Validation of a node's settings: each section, and the constraints between them.

use super::error::SettingError;
use super::node::threads;
use super::{AgentName, Config, Invalid};

impl Config {
    /// A warning if clients are redirected to an IP address on which this node does not listen. That is no error,
    /// because of NAT.
    pub fn redirect_warning(&self) -> Option<String> {
        let listen = self.network.listen;
        let clients = &self.cluster.this_node()?.clients;
        let [local, advertised] = [listen, clients.socket_addr()?].map(|it| it.ip().to_canonical());
        (!local.is_unspecified() && local != advertised).then(|| {
            format!(
                "network.listen is {listen}, but this node's entry in cluster.nodes has clients = \"{clients}\": unless that address is \
                 forwarded here, as by NAT, redirected clients cannot trade while this node is the leader"
            )
        })
    }

    pub(super) fn check(&self) -> Result<(), Invalid> {
        threads::check(&self.threads, self.feed.is_some())?;
        self.admin.check()?;
        self.monitor.check()?;
        self.journal.check()?;
        self.capacity.check()?;
        self.network.check()?;
        self.cluster.check(self.acknowledge.policy)?;
        let are_apart = |thread: &threads::ThreadConfig| {
            thread.agents.contains(&AgentName::OrderEntry) != thread.agents.contains(&AgentName::Consensus)
        };
        if self.cluster.bypass_interface.is_some() && self.threads.iter().any(are_apart) {
            return Err(SettingError::BypassOnTwoThreads.into());
        }
        if let Some(feed) = &self.feed {
            let peers = self.cluster.listen_address();
            let mut taken = vec![("network.listen", self.network.listen)];
            taken.extend(peers.map(|address| ("this node's address for peers", address)));
            feed.check(taken)?;
        }
        self.day.check()?;
        self.logins.check()?;
        self.seed.check()?;
        Ok(self.streams.check()?)
    }
}
