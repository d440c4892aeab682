//! The simulated venue. It is small, so that starts are fast and most orders match.

use lockstep_cluster::keys::Keyring;
use lockstep_config::{
    AcknowledgementPolicy, CloseAt, ClusterConfig, ClusterNode, Config, DayConfig, DayOpening, FeedConfig, FirmConfig,
    TimeOfDay,
};
use lockstep_journal::seal::SealKey;
use lockstep_pipeline::secrets::gateway_keys::GatewayKey;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, SocketAddrV4};

/// 2026-12-17, 10:00 UTC.
pub const BEGIN_NS: u64 = 1_797_501_600_000_000_000;
/// Half a minute before the day ends and the next one begins.
pub const LATE_NS: u64 = BEGIN_NS + (14 * 3_600 - 30) * 1_000_000_000;

/// The memory of each node. The operator's second raise of the capacities usually needs more. If the leader accepted
/// it, the nodes would exit, which is a violation.
pub const STATE_BYTES_MAX: u64 = 12 << 17;

pub const CLIENTS: u32 = 4;
/// With gateways, the sessions up to this one trade through them.
pub const GATEWAY_CLIENTS: u32 = 3;
pub const GATEWAYS: u8 = 2;
/// The drop copy sessions of a venue with the feed: one for the venue, and one for a firm.
pub const DROP_COPIES: [u32; 2] = [CLIENTS + 1, CLIENTS + 2];
/// The broker sessions of a venue that has them. The first has cancel-on-disconnect.
pub const BROKERS: [u32; 2] = [1, 4];
/// The firms for which they trade. The last has no session.
pub const CUSTOMERS: [[u8; 4]; 3] = [*b"ACME", *b"BETA", *b"CUST"];
pub const FEED_PORT: u16 = 9100;
pub const DROP_COPY_PORT: u16 = 9101;
pub const SYMBOLS: [&str; 2] = ["AAAA", "BBBB"];
pub const PASSWORD: &str = "secret";
/// The hash of [`PASSWORD`], with the lowest possible cost.
const PASSWORD_HASH: &str =
    "$argon2id$v=19$m=64,t=1,p=1$H8Q1MFWgDGm+uSFWaI+5sQ$9NiQeKLbRdmna59WBPZhJQlZF4ckgR0Ln7qNsq+wa3I";

pub fn user(session: u32) -> String {
    format!("MEMB{session}")
}

/// The configuration as a file. All passwords are the same, and the printed configuration withholds them.
pub fn text(config: &Config) -> String {
    config.effective().replace("(withheld)", PASSWORD_HASH)
}

/// Removes the definition from a configuration, or changes every part of it. If a node used the changed one, no client
/// could log in and no day would open.
pub fn make_stale(config: &mut Config, is_empty: bool) {
    config.day = DayConfig::default();
    if is_empty {
        config.firms.clear();
        config.sessions.clear();
        config.instruments.clear();
        return;
    }
    config.day.opening = DayOpening::Operator;
    for session in &mut config.sessions {
        session.password_argon2id = Some(PASSWORD_HASH.replace("9NiQ", "AAAA").into());
    }
    for instrument in &mut config.instruments {
        instrument.fields.lot_size = Some(7u64.into());
    }
}

pub fn add_brokers(config: &mut Config) {
    config.firms.push(FirmConfig { id: Some(3), code: "CUST".to_owned(), limits: None });
    // With the brokers' feature, a funded instrument takes no orders without a reference price.
    config.instruments[0].fields.initial_reference_price = Some("100".parse().expect("a constant"));
    for session in BROKERS {
        config.sessions[session as usize - 1].fields.broker = Some(true);
    }
}

/// Makes the venue trade around the clock. Its day rolls at `hour`.
pub fn never_close(config: &mut Config, hour: u32, is_cluster: bool) {
    config.day.close_at = Some(CloseAt::Never);
    config.day.open_at = TimeOfDay::from_ms(hour * 3_600_000).expect("an hour of the day");
    // The hosts' clocks skip most of each day, in which no heartbeat arrives.
    config.network.peer_timeout_ms = 25 * 3_600_000;
    // The auditor reads each segment before it is archived.
    config.snapshot.keep_seconds = 5;
    // In a cluster, clients reconnect and request their whole stream.
    config.streams.keep_days = if is_cluster { 1_000 } else { 2 };
}

/// The cluster keys of a node that has taken this many steps of key rotations. An odd step adds a key, and an even one
/// removes one.
pub fn cluster_keys(steps: u32) -> Keyring {
    let key = |number: u32| match SealKey::new(format!("the simulator's key {number}").as_bytes()) {
        Ok(key) => key,
        Err(error) => unreachable!("it is long enough: {error}"),
    };
    Keyring { current: key(steps / 2), new: (steps % 2 == 1).then(|| key(steps / 2 + 1)) }
}

/// The key of gateway `number`, from 1.
pub fn gateway_key(number: u8) -> GatewayKey {
    GatewayKey::new(&[number; 32])
}

fn address(number: u8, port: u16) -> SocketAddr {
    SocketAddr::from(([10, 0, 0, number], port))
}

/// The multicast group of host `number`.
pub fn feed_group(number: u8) -> SocketAddrV4 {
    SocketAddrV4::new(Ipv4Addr::new(239, 1, 1, number), 9110)
}

/// Makes host `number` publish the feed on this address, if the venue has a feed.
pub fn bind_feed(config: &mut Config, number: u8, host: IpAddr) {
    let (Some(feed), IpAddr::V4(interface)) = (&mut config.feed, host) else {
        return;
    };
    *feed = FeedConfig {
        retransmit_networks: vec!["10.2.0.0/16".parse().expect("a constant")],
        multicast: Some(feed_group(number)),
        multicast_interface: Some(interface),
        drop_copy_listen: Some(SocketAddr::new(host, DROP_COPY_PORT)),
        connections_max: 24,
        ..FeedConfig::new(SocketAddr::new(host, FEED_PORT))
    };
}

/// The node with this number, on host `host`.
pub fn member(node: u64, host: u8) -> ClusterNode {
    ClusterNode { node, address: address(host, 9000).into(), clients: address(host, 7000).into() }
}

/// The configuration of host `number`, if the venue begins with this number of voters; 0 = it is no cluster.
pub fn on_host(number: u8, nodes: u8, policy: AcknowledgementPolicy, config: &Config) -> Config {
    let mut config = config.clone();
    bind_feed(&mut config, number, address(number, 0).ip());
    if nodes == 0 {
        return config;
    }
    config.acknowledge.policy = policy;
    config.network.listen = address(number, 7000);
    config.cluster = ClusterConfig {
        node: u64::from(number),
        nodes: (1..=nodes).map(|n| member(n.into(), n)).collect(),
        listen: None,
        key_file: Some("none".into()),
        encryption: true,
        // Longer than in production, so that a simulated second needs fewer steps.
        heartbeat_ms: 20,
        election_timeout_ms: 200,
        ..ClusterConfig::default()
    };
    config
}

/// The configuration of a venue with one node, in the form that an operator writes. With `quote_fee_max`, its first
/// instrument is funded and takes market buys. With `collar_action`, it has a price band that is narrower than the
/// clients' prices, and the venue has the feature `corrections_0_5`.
pub fn config(
    policy: AcknowledgementPolicy,
    has_feed: bool,
    quote_fee_max: Option<&str>,
    collar_action: Option<&str>,
) -> Config {
    let policy = match policy {
        AcknowledgementPolicy::Local => "local",
        // `replicated` needs a cluster: see `on_host`.
        AcknowledgementPolicy::Durable | AcknowledgementPolicy::Replicated => "durable",
    };
    let mut text = format!(
        "[data]\ndirectory = \"on no disk\"\n\
         [acknowledge]\npolicy = \"{policy}\"\nallow_volatile = true\n\
         [network]\nlisten = \"10.0.0.1:7000\"\nconnections_max = 16\nsend_buffer_bytes = 16384\n\
         ingress_ring_bytes = 65536\negress_ring_bytes = 65536\n\
         [journal]\nsegment_bytes = 1048576\nlog_buffer_bytes = 1048576\nbatch_bytes_max = 65536\nbatch_records_max = 64\n\
         [snapshot]\nevery_records = 700\n\
         [day]\nafter_outage = \"trade\"\n\
         [capacity]\nopen_orders_max = 2000\ninstruments_max = 4\nsessions_max = 8\nfirms_max = 4\n\
         price_levels_max = 200\npositions_max = 16\ntrades_max = 64\nprotections_max = 8\n\
         [[firm]]\nid = 1\ncode = \"ACME\"\n[[firm]]\nid = 2\ncode = \"BETA\"\n"
    );
    for session in 1..=CLIENTS {
        let user = user(session);
        let firm = ["ACME", "BETA"][session as usize % 2];
        text += &format!(
            "[[session]]\nid = {session}\nuser = \"{user}\"\nfirm = \"{firm}\"\ncancel_on_disconnect = {}\n\
             password_argon2id = \"{PASSWORD_HASH}\"\n",
            session == 1
        );
    }
    if has_feed {
        for (session, scope) in DROP_COPIES.into_iter().zip(["venue", "firms"]) {
            text += &format!(
                "[[session]]\nid = {session}\nuser = \"{}\"\nfirm = \"ACME\"\ndrop_copy = \"{scope}\"\n\
                 password_argon2id = \"{PASSWORD_HASH}\"\n",
                user(session)
            );
        }
        // `bind_feed` completes it.
        text += &format!("[feed]\nlisten = \"10.0.0.1:{FEED_PORT}\"\n");
    }
    for (id, symbol) in (1..).zip(SYMBOLS) {
        text += &format!("[[instrument]]\nid = {id}\nsymbol = \"{symbol}\"\n");
        if let Some(rate) = quote_fee_max
            && id == 1
        {
            text += "base_currency = \"BTC\"\nquote_currency = \"USD\"\nfunded = true\n\
                     maker_fee = \"0.1%\"\ntaker_fee = \"0.25%\"\n";
            text += &format!("quote_fee_max = \"{rate}\"\ndynamic_collar = \"50%\"\n");
        }
        if let Some(action) = collar_action
            && id == 1
        {
            text += "static_collar = \"3%\"\ninitial_reference_price = \"100\"\nauction_duration = \"1s\"\n";
            text += &format!("collar_action = \"{action}\"\n");
        }
    }
    if collar_action.is_some() {
        text += "[seed]\nfeatures = [\"corrections_0_3\", \"corrections_0_4\", \"corrections_0_5\"]\n";
    } else if quote_fee_max.is_some() {
        text += "[seed]\nfeatures = [\"corrections_0_3\"]\n";
    }
    match Config::parse(&text) {
        Ok(config) => config,
        Err(error) => unreachable!("the simulator's own configuration: {error}"),
    }
}
