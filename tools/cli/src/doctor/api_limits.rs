//! Compares the number of API keys with the limits of the node and the gateway that they must pass.

use super::finding::Finding;
use lockstep_admin_api::protocol::SessionView;
use lockstep_config::{BypassChoice, Config, GatewayConfig, NetworkConfig, connections_with_keys_max};

const NAME: &str = "API key limits";

/// What this host knows.
pub struct KeyLimits<'a> {
    /// From the API's file, or else from its process.
    pub keys_max: Option<u32>,
    pub node: Option<&'a Config>,
    pub gateway: Option<&'a GatewayConfig>,
    /// The sessions of the running node, and its `capacity.sessions_max`.
    pub venue: Option<(&'a [SessionView], u32)>,
}

impl KeyLimits<'_> {
    /// `None` if the venue has no trading API, or this host has nothing to compare.
    pub fn check(&self) -> Option<Finding> {
        let sessions = self.venue.map_or(&[][..], |(sessions, _)| sessions);
        let can_connect = |it: &&SessionView| it.has_password && it.drop_copy.is_none();
        let issued = sessions.iter().filter(can_connect).filter(|it| it.master_key.is_some()).count();
        let others = match self.venue {
            Some(_) => sessions.iter().filter(can_connect).count() - issued,
            None => self.node.map_or(0, |node| node.sessions.len()),
        };
        let (keys, source) = match self.keys_max {
            Some(keys_max) => (keys_max as usize, "keys_max"),
            None => (issued, "issued"),
        };
        if keys == 0 {
            return None;
        }
        // Each entry has a limit's text, and whether it is enough.
        let mut limits = Vec::new();
        if let Some(node) = self.node {
            // A gateway has one connection of its own.
            limits.extend(network_limits("the node's", &node.network, keys + others + 1));
            let sessions_max = self.venue.map_or(node.capacity.sessions_max, |(_, sessions_max)| sessions_max);
            let defined = if self.venue.is_some() { sessions.len() - issued } else { others };
            limits.push((format!("capacity.sessions_max is {sessions_max}"), keys + defined <= sessions_max as usize));
        }
        if let Some(gateway) = self.gateway {
            limits.extend(network_limits("the gateway's", &gateway.network, keys + others));
        }
        if limits.is_empty() {
            return None;
        }
        let is_enough = limits.iter().all(|(_, is_enough)| *is_enough);
        limits.retain(|limit| limit.1 == is_enough);
        let texts = Vec::from_iter(limits.into_iter().map(|(text, _)| text)).join(", ");
        // A gateway's host does not know the other sessions.
        let others = if self.node.is_some() { format!(" and {others} other sessions") } else { String::new() };
        let wanted = format!("{keys} keys ({source}){others}");
        if is_enough {
            return Some(Finding::pass(NAME, format!("{wanted} fit: {texts}")));
        }
        let remedy = "raise each as in docs/how-to/trading-api.md, \"Limits\", or lower keys_max";
        Some(Finding::warn(NAME, format!("{wanted} do not fit: {texts}"), remedy))
    }
}

fn network_limits(whose: &str, network: &NetworkConfig, connections: usize) -> Vec<(String, bool)> {
    let NetworkConfig { connections_max, bypass_sessions_max, .. } = *network;
    let usable = connections_with_keys_max(connections_max as usize);
    let text = format!("{whose} network.connections_max is {connections_max} ({usable} with keys)");
    let mut limits = vec![(text, connections <= usable)];
    if network.bypass != BypassChoice::Off {
        let text = format!("{whose} network.bypass_sessions_max is {bypass_sessions_max}");
        limits.push((text, connections <= bypass_sessions_max as usize));
    }
    limits
}

#[cfg(test)]
mod tests {
    use super::super::finding::Status;
    use super::*;

    /// Regression: the API admitted 2,000 keys, the venue 1,024 connections, and nothing said so.
    #[test]
    fn the_preset_has_room_for_the_default_number_of_keys_and_each_lower_limit_is_named() {
        let preset = Config::parse(include_str!("../../../../docs/reference/venue-continuous.toml")).unwrap();
        let keys_max = Some(lockstep_web::trading::Config::default().keys_max);
        let check = |node, gateway| KeyLimits { keys_max, node, gateway, venue: None }.check();
        assert_eq!(check(Some(&preset), None).unwrap().status, Status::Pass);
        assert_eq!(check(None, None), None);
        assert_eq!(KeyLimits { keys_max: None, node: Some(&preset), gateway: None, venue: None }.check(), None);

        let mut nodes = [preset.clone(), preset.clone(), preset.clone()];
        nodes[0].network.connections_max = 2_048;
        nodes[1].capacity.sessions_max = 2_001;
        nodes[2].network.bypass = BypassChoice::Auto;
        let gateway = GatewayConfig::parse("[gateway]\nnodes = ['a:1']\n[network]\nlisten = '127.0.0.1:1'").unwrap();
        for (finding, limit) in [
            (check(Some(&nodes[0]), None), "the node's network.connections_max is 2048 (1920 with keys)"),
            (check(Some(&nodes[1]), None), "capacity.sessions_max is 2001"),
            (check(Some(&nodes[2]), None), "the node's network.bypass_sessions_max is 1024"),
            (check(Some(&preset), Some(&gateway)), "the gateway's network.connections_max is 1024 (960 with keys)"),
        ] {
            let expected = format!("2000 keys (keys_max) and 2 other sessions do not fit: {limit}");
            assert_eq!(finding.unwrap().message, expected);
        }
    }
}
