//! Before the new process is ready, it checks that the nodes accept a changed key, and that changed addresses lead to
//! them.
//!
//! The check ends each handshake after the node's challenge, which proves that the node has the key. So the old
//! process's connections are not affected. Without a change nothing is checked, and an upgrade also works during an
//! outage.

use crate::Host;
use crate::watch::Watch;
use lockstep_config::HostPort;
use lockstep_gateway::Settings;
use lockstep_runtime::fatal::{ExitCode, Fatal};
use lockstep_runtime::platform::ThisMachine;
use lockstep_wire::link::{Key, LinkError, NodePacket, Refusal, Transcript, kind};
use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

/// A refusal is final only after this time, because a node reads its keys once a second.
const RELOAD_TIMEOUT: Duration = Duration::from_secs(2);
const RETRY: Duration = Duration::from_millis(250);

/// The key and the nodes of the old process.
#[derive(Debug)]
pub(super) struct Upstream {
    pub key_fingerprint: u64,
    /// Configured or learned. The new process inherits them all.
    pub nodes: Vec<HostPort>,
}

/// A node's response to the key.
#[derive(PartialEq, Eq, Debug)]
enum Response {
    Accepted,
    Refused,
    /// There was no handshake, for this reason.
    Unreachable(String),
}

/// Why the new configuration would cost the gateway a node.
#[derive(Debug, thiserror::Error)]
enum UpstreamError {
    #[error(
        "gateway.key_file: key {key} is refused by {}; copy it into the directory logins.gateway_keys there, or correct \
         gateway.key_file or gateway.nodes",
        .nodes.join(", ")
    )]
    KeyRefused { key: String, nodes: Vec<String> },
    #[error(
        "gateway.nodes: no node there has accepted key {key}{failures}; correct the addresses, or change the key only \
         while a node runs"
    )]
    NoNodeAccepts { key: String, failures: String },
}

impl Upstream {
    pub fn of(host: &Host) -> Self {
        Self {
            key_fingerprint: host.settings.key.fingerprint(),
            nodes: host.relay.nodes().map(|node| node.name.clone()).collect(),
        }
    }

    /// Checks the new process's `settings`.
    pub fn check(&self, settings: &Settings) -> Result<(), Fatal> {
        let key = &settings.key;
        let is_known = |node| self.nodes.contains(node);
        if key.fingerprint() == self.key_fingerprint && settings.nodes.iter().all(is_known) {
            return Ok(());
        }
        let nodes = BTreeSet::from_iter(settings.nodes.iter().chain(&self.nodes));
        let responses = std::thread::scope(|scope| {
            let spawn = |node| scope.spawn(move || (node, probe(node, settings)));
            let threads = Vec::from_iter(nodes.into_iter().map(spawn));
            Vec::from_iter(threads.into_iter().map(|it| it.join().expect("a probe does not panic")))
        });
        self.judge(settings, &responses).map_err(|why| Fatal::new(ExitCode::Configuration, why.to_string()))
    }

    fn judge(&self, settings: &Settings, responses: &[(&HostPort, Response)]) -> Result<(), UpstreamError> {
        let key = settings.key.name();
        let is_new_key = settings.key.fingerprint() != self.key_fingerprint;
        let mut refusing = Vec::new();
        let mut accepting = Vec::new();
        let mut failures = String::new();
        for (node, response) in responses {
            match response {
                Response::Accepted => accepting.push(*node),
                Response::Refused if is_new_key || !self.nodes.contains(node) => {
                    refusing.push(node.to_string());
                }
                // This node refuses the old process too.
                Response::Refused => failures += &format!("; {node} refuses it"),
                Response::Unreachable(why) => {
                    tracing::warn!(%node, %key, why, "cannot check that a node accepts the key");
                    failures += &format!("; {node}: {why}");
                }
            }
        }
        if !refusing.is_empty() {
            return Err(UpstreamError::KeyRefused { key: key.to_string(), nodes: refusing });
        }
        let is_outage_with_old_key = !is_new_key && accepting.is_empty();
        if is_outage_with_old_key || accepting.iter().any(|node| settings.nodes.contains(node)) {
            return Ok(());
        }
        Err(UpstreamError::NoNodeAccepts { key: key.to_string(), failures })
    }
}

fn probe(node: &HostPort, settings: &Settings) -> Response {
    let addresses = match node.resolve(&*ThisMachine::shared()) {
        Ok(addresses) => addresses,
        Err(error) => return Response::Unreachable(error.to_string()),
    };
    let mut why = "no address".to_owned();
    for address in addresses {
        let started = Instant::now();
        loop {
            match is_accepted(address, settings) {
                Ok(true) => return Response::Accepted,
                Ok(false) if started.elapsed() > RELOAD_TIMEOUT => return Response::Refused,
                Ok(false) => std::thread::sleep(RETRY),
                Err(error) => {
                    why = error.to_string();
                    break;
                }
            }
        }
    }
    Response::Unreachable(why)
}

fn is_accepted(address: SocketAddr, settings: &Settings) -> io::Result<bool> {
    let key = &settings.key;
    let mut watch = Watch::connect(address, settings)?;
    let hello = watch.hello;
    let frame = watch.challenge()?;
    if frame.packet_type == kind::REFUSED
        && let Ok(NodePacket::Refused { reason, text }) = NodePacket::parse(&frame)
    {
        return match reason {
            Refusal::Key => Ok(false),
            _ => Err(io::Error::other(text.escape_debug().to_string())),
        };
    }
    match Transcript::verify(key, &hello, &frame) {
        Ok(_) => Ok(true),
        Err(LinkError::Mac) => Ok(false),
        Err(error) => Err(io::Error::other(error)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use lockstep_pipeline::secrets::gateway_keys::GatewayKey;

    /// The old process has key 1, and the nodes `a` and `b`. The responses of `a`, `b` and `c` are `+`, `-`, or none.
    #[test]
    fn only_a_change_that_would_cost_a_node_is_refused() {
        let name = |host: char| format!("{host}:1").parse::<HostPort>().unwrap();
        let names = ['a', 'b', 'c'].map(name);
        let old = Upstream { key_fingerprint: GatewayKey::new(&[1; 32]).fingerprint(), nodes: names[..2].to_vec() };
        for (key, configured, signs, expected) in [
            (2, "a", "++", "ready"),
            (2, "a", "+?", "ready"),
            (2, "a", "+-", "refused by b:1;"),
            (2, "a", "??", "no node there"),
            (1, "ac", "+-+", "ready"),
            (1, "ac", "++?", "ready"),
            (1, "ac", "++-", "refused by c:1;"),
            (1, "c", "++?", "c:1: down"),
            (1, "c", "???", "ready"),
        ] {
            let settings = Settings::new(configured.chars().map(name).collect(), GatewayKey::new(&[key; 32]));
            let response = |sign| match sign {
                '+' => Response::Accepted,
                '-' => Response::Refused,
                _ => Response::Unreachable("down".to_owned()),
            };
            let responses = Vec::from_iter(names.iter().zip(signs.chars().map(response)));
            let found = match old.judge(&settings, &responses) {
                Ok(()) => "ready".to_owned(),
                Err(error) => error.to_string(),
            };
            assert!(found.contains(expected), "{key} {configured} {signs}: {found}");
        }
    }
}
