//! The current addresses of redundant servers, for the services in front of a venue. No agent uses it.
//!
//! A container platform removes the name of a stopped server, and may give it another address when it starts again. So
//! a name that does not resolve is never an error: it is logged and retried, and keeps its last addresses.

use crate::host_port::HostPort;
use crate::platform::ThisMachine;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use std::{io, thread};

/// The pause between lookups while a name does not resolve.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// The pause between lookups while all names resolve.
const REFRESH_INTERVAL: Duration = Duration::from_secs(5);

/// The addresses of some servers. A thread resolves their names again until the last clone is dropped.
#[derive(Clone, Debug)]
pub struct AddressList(Arc<Mutex<Arc<[SocketAddr]>>>);

#[derive(Debug)]
struct Entry {
    server: HostPort,
    addresses: Vec<SocketAddr>,
    has_failed: bool,
}

impl AddressList {
    /// Blocks for the first lookup of each name. `setting` is the option or key that lists the servers, for the log.
    ///
    /// # Errors
    /// If the thread cannot be started.
    #[expect(clippy::disallowed_methods, reason = "only a real process runs this")]
    pub fn start(setting: &'static str, servers: &[HostPort]) -> io::Result<Self> {
        let platform = ThisMachine::shared();
        let resolve = move |server: &HostPort| server.resolve(&*platform);
        let mut entries = Vec::from_iter(servers.iter().cloned().map(Entry::new));
        let list = Self(Arc::new(Mutex::new(refresh(setting, &mut entries, &resolve))));
        if servers.iter().all(|server| server.socket_addr().is_some()) {
            return Ok(list);
        }
        let shared = Arc::downgrade(&list.0);
        thread::Builder::new().name("resolver".to_owned()).spawn(move || {
            loop {
                let has_failure = entries.iter().any(|entry| entry.has_failed);
                thread::sleep(if has_failure { RETRY_INTERVAL } else { REFRESH_INTERVAL });
                let Some(shared) = shared.upgrade() else { return };
                let addresses = refresh(setting, &mut entries, &resolve);
                *shared.lock().expect("a panic ends the process") = addresses;
            }
        })?;
        Ok(list)
    }

    /// The last known addresses, in the order of the servers. The list is empty until a name has resolved, and never
    /// again afterwards.
    pub fn current(&self) -> Arc<[SocketAddr]> {
        Arc::clone(&self.0.lock().expect("a panic ends the process"))
    }
}

impl Entry {
    fn new(server: HostPort) -> Self {
        Self { server, addresses: Vec::new(), has_failed: false }
    }
}

/// Resolves every entry again, and returns all addresses. An entry whose lookup fails keeps its last ones.
fn refresh(
    setting: &str,
    entries: &mut [Entry],
    resolve: impl Fn(&HostPort) -> io::Result<Vec<SocketAddr>>,
) -> Arc<[SocketAddr]> {
    for Entry { server, addresses, has_failed } in &mut *entries {
        let result = resolve(server);
        match &result {
            Err(error) if !*has_failed => tracing::warn!("cannot resolve {server} ({setting}); retrying: {error}"),
            Ok(found) if *has_failed => tracing::info!("{server} ({setting}) resolves to {found:?}"),
            _ => {}
        }
        *has_failed = result.is_err();
        let Ok(found) = result else { continue };
        // Round-robin DNS reorders the addresses in each response, which must not count as a change.
        let has_changed = found.len() != addresses.len() || found.iter().any(|address| !addresses.contains(address));
        if has_changed {
            *addresses = found;
        }
    }
    entries.iter().flat_map(|entry| entry.addresses.iter().copied()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_may_appear_vanish_and_move() {
        let mut entries = ["a:1", "b:1"].map(|name| Entry::new(name.parse().unwrap()));
        let address = |host: &u8| SocketAddr::from(([10, 0, 0, *host], 1));
        let steps: [(&[u8], &[u8], &[u8]); 6] = [
            (&[], &[], &[]),
            (&[], &[2], &[2]),
            (&[1, 3], &[2], &[1, 3, 2]),
            (&[3, 1], &[2], &[1, 3, 2]),
            (&[], &[], &[1, 3, 2]),
            (&[4], &[], &[4, 2]),
        ];
        for (a, b, expected) in steps {
            let resolve = |server: &HostPort| match if server.host() == "a" { a } else { b } {
                [] => Err(io::ErrorKind::NotFound.into()),
                hosts => Ok(hosts.iter().map(address).collect()),
            };
            assert_eq!(*refresh("--upstream", &mut entries, resolve), *Vec::from_iter(expected.iter().map(address)));
        }
    }
}
