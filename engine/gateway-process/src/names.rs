//! Resolves the host names of the nodes for the relay, on a worker thread.

use lockstep_cluster::address::resolver::Names;
use lockstep_config::HostPort;
use lockstep_gateway::Relay;
use lockstep_net::Waker;
use lockstep_runtime::platform::SharedPlatform;
use lockstep_runtime::worker::start_worker;
use std::io;
use std::sync::Arc;

#[derive(Debug)]
pub(super) struct NodeNames {
    names: Names,
    /// The relay's nodes, each with whether it is disconnected.
    wanted: Vec<(HostPort, bool)>,
}

impl NodeNames {
    /// `waker` is called after each lookup.
    pub fn start(platform: &SharedPlatform, waker: &Waker) -> io::Result<Self> {
        let (names, resolver) = Names::new(Arc::clone(platform));
        names.set_waker(waker);
        start_worker(resolver, platform, &Arc::default())?;
        let wanted = Vec::new();
        Ok(Self { names, wanted })
    }

    /// Takes over the relay's list of nodes. It allocates only if that has changed.
    pub fn follow(&mut self, relay: &mut Relay) {
        let nodes = || relay.nodes().map(|node| (node.name, !node.is_connected));
        if nodes().eq(self.wanted.iter().map(|(name, is_down)| (name, *is_down))) {
            return;
        }
        self.wanted = Vec::from_iter(nodes().map(|(name, is_down)| (name.clone(), is_down)));
        self.names.set(&self.wanted);
        self.deliver(relay);
    }

    /// Starts a lookup that is due. Returns whether the relay has got new addresses.
    #[inline]
    pub fn poll(&mut self, relay: &mut Relay, now_ns: u64) -> bool {
        let has_changed = self.names.poll(now_ns);
        if has_changed {
            self.deliver(relay);
        }
        has_changed
    }

    #[cold]
    fn deliver(&self, relay: &mut Relay) {
        for (name, _) in &self.wanted {
            let addresses = self.names.addresses(name);
            if name.socket_addr().is_none() && !addresses.is_empty() {
                relay.handle_resolved(name, &addresses);
            }
        }
    }
}
