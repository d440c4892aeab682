//! Checks that this host can use the addresses of `[feed]`, before a node writes anything.

use lockstep_config::{Config, journal_directory};
use lockstep_journal::storage::DirectStorage;
use lockstep_net::{Endpoint, ReservedAddress};
use lockstep_order_entry::{Network, Sockets};
use lockstep_publisher::publisher::MulticastSocket;
use lockstep_runtime::fatal::{ExitCode, Fatal};
use lockstep_storage::drill::Drill;
use std::fmt::Display;
use std::net::SocketAddr;

/// Whether the configured ports must be free.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Ports {
    Free,
    /// For tools that may run beside the node.
    MayBeInUse,
}

/// Binds each socket of the feed and closes it again. The error names the key.
#[expect(clippy::disallowed_methods, reason = "only the real process runs this")]
pub fn check_addresses(config: &Config, ports: Ports) -> Result<(), Fatal> {
    // A drill has production's file and publishes nothing. Recovery reports a marker that cannot be read.
    let is_drill = || matches!(Drill::read(&DirectStorage::at(&journal_directory(config))), Ok(Some(_)));
    let Some(feed) = config.feed.as_ref().filter(|_| !is_drill()) else {
        return Ok(());
    };
    let probed = |address: SocketAddr| match ports {
        Ports::Free => address,
        Ports::MayBeInUse => SocketAddr::new(address.ip(), 0),
    };
    let unusable = |key: &str, address: SocketAddr, error: &dyn Display| {
        let what = format!("{key} = \"{address}\": {error}; name an address of this host, with a free port");
        Fatal::new(ExitCode::Bind, what)
    };
    let drop_copy = feed.drop_copy_listen.map(|it| ("feed.drop_copy_listen", it));
    for (key, address) in [("feed.listen", feed.listen)].into_iter().chain(drop_copy) {
        ReservedAddress::new(probed(address)).map_err(|error| unusable(key, address, &error))?;
    }
    let network = Sockets::of_node(config, false);
    if !feed.retransmit_networks.is_empty() {
        let bound = network.bind_datagram(Endpoint::Unicast(probed(feed.listen)), 0);
        bound.map_err(|error| unusable("feed.listen", feed.listen, &format_args!("UDP: {error}")))?;
    }
    MulticastSocket::bind(feed, &network).map(drop)
}
