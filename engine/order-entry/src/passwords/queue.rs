//! Schedules password hashes. A plain state machine; `verifier` runs the workers.
//!
//! A hash takes about 50 ms of a core, so none is wasted: a login whose connection is closed is
//! skipped, and two logins of one user never run at the same time. Logins of users and networks
//! without wrong passwords come first, oldest first, so clients with wrong passwords do not delay
//! those with correct ones. Among equals, API keys come last, because thousands of them can log in at once.

use super::{Request, network_of};
use std::collections::BTreeMap;

/// Placeholder for all unknown user names.
const UNKNOWN_USER: [u8; 6] = [0; 6];
/// Most users or networks for which wasted hashes are counted. Beyond that, all counts are cleared.
const WASTED_MAX: usize = 4_096;

#[derive(Debug)]
struct Waiting {
    request: Request,
    user: [u8; 6],
    network: u64,
    is_api_key: bool,
}

/// Logins that wait for a hash. At most one for each live connection.
#[derive(Debug, Default)]
pub(super) struct HashQueue {
    /// Oldest first.
    waiting: Vec<Waiting>,
    /// Users whose password is being hashed now.
    in_progress: Vec<[u8; 6]>,
    wasted_by_user: BTreeMap<[u8; 6], u32>,
    wasted_by_network: BTreeMap<u64, u32>,
}

/// A login that is being hashed. Return it to [`HashQueue::finish`].
#[derive(Debug)]
pub(super) struct Taken {
    pub request: Request,
    user: [u8; 6],
    network: u64,
}

impl HashQueue {
    /// Adds a login. `is_known`: the user exists.
    pub fn push(&mut self, request: Request, is_known: bool, is_api_key: bool) {
        let user = if is_known { *request.user.padded() } else { UNKNOWN_USER };
        let network = network_of(request.address);
        self.waiting.push(Waiting { request, user, network, is_api_key });
    }

    /// Takes the login that is hashed next. Removes logins whose connection is closed.
    pub fn take(&mut self, is_live: impl Fn(u64) -> bool) -> Option<Taken> {
        self.waiting.retain(|waiting| is_live(waiting.request.connection));
        let free = |(_, waiting): &(usize, &Waiting)| !self.in_progress.contains(&waiting.user);
        let (index, _) =
            self.waiting.iter().enumerate().filter(free).min_by_key(|(_, it)| (self.wasted(it), it.is_api_key))?;
        let Waiting { request, user, network, .. } = self.waiting.remove(index);
        self.in_progress.push(user);
        Some(Taken { request, user, network })
    }

    /// Returns whether [`Self::take`] would find a login.
    pub fn has_free(&self, is_live: impl Fn(u64) -> bool) -> bool {
        let mut waiting = self.waiting.iter();
        waiting.any(|w| is_live(w.request.connection) && !self.in_progress.contains(&w.user))
    }

    fn wasted(&self, waiting: &Waiting) -> u32 {
        let by_user = self.wasted_by_user.get(&waiting.user).copied();
        let by_network = self.wasted_by_network.get(&waiting.network).copied();
        by_user.unwrap_or(0) + by_network.unwrap_or(0)
    }

    /// Completes a hash. After a correct password, returns the user's other logins, which the cache
    /// can now serve.
    pub fn finish(&mut self, taken: &Taken, is_right: bool) -> Vec<Request> {
        self.in_progress.retain(|user| *user != taken.user);
        if is_right {
            self.wasted_by_user.remove(&taken.user);
            let of_user = self.waiting.extract_if(.., |w| w.user == taken.user);
            return of_user.map(|waiting| waiting.request).collect();
        }
        if self.waiting.is_empty() || self.wasted_by_user.len().max(self.wasted_by_network.len()) >= WASTED_MAX {
            // The queue is empty or the tables are full, so the counts of wasted hashes start over.
            self.wasted_by_user.clear();
            self.wasted_by_network.clear();
        }
        *self.wasted_by_user.entry(taken.user).or_default() += 1;
        *self.wasted_by_network.entry(taken.network).or_default() += 1;
        Vec::new()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use lockstep_wire::soup::{Password, User};
    use std::net::Ipv4Addr;

    fn request(connection: u64, user: &str, host: u8) -> Request {
        Request {
            connection,
            address: Ipv4Addr::new(10, 0, 0, host).into(),
            user: User::new(user).unwrap(),
            password: Password::new("x").unwrap().into(),
            is_limited: false,
            is_limited_as_key: false,
        }
    }

    /// Hashes the whole queue and returns the order. Users whose name begins with M have correct passwords.
    fn order(queue: &mut HashQueue, is_live: impl Fn(u64) -> bool) -> Vec<u64> {
        let mut order = Vec::new();
        while let Some(taken) = queue.take(&is_live) {
            order.push(taken.request.connection);
            queue.finish(&taken, taken.request.user.padded()[0] == b'M');
        }
        order
    }

    /// Regression: a login storm never ended, because each hash was for a client that had timed out
    /// long before.
    #[test]
    fn logins_of_closed_connections_are_skipped() {
        let mut queue = HashQueue::default();
        for connection in 0..100 {
            queue.push(request(connection, &format!("M{connection}"), 1), true, false);
        }
        assert_eq!(order(&mut queue, |c| c >= 97), [97, 98, 99]);
        assert!(queue.waiting.is_empty());
    }

    /// An attacker arrives first, with a hundred logins at once for known and unknown users.
    #[test]
    fn login_flood_delays_participants_by_two_hashes() {
        let mut queue = HashQueue::default();
        for connection in 0..50 {
            queue.push(request(connection, &format!("X{connection}"), 66), false, false);
            queue.push(request(100 + connection, &format!("V{connection}"), 66), true, false);
        }
        // One participant shares the attacker's address.
        for (connection, host) in [(200, 1), (201, 66), (202, 2)] {
            queue.push(request(connection, &format!("M{connection}"), host), true, false);
        }
        let order = order(&mut queue, |_| true);
        let position = |connection| order.iter().position(|c| *c == connection).unwrap();
        assert!(position(200) <= 2 && position(202) <= 2, "{order:?}");
        assert!(position(201) <= 55, "{order:?}");
        assert_eq!(order.len(), 103, "every login is served eventually");
    }

    #[test]
    fn returning_api_keys_do_not_delay_another_session() {
        let mut queue = HashQueue::default();
        for connection in 0..3 {
            queue.push(request(connection, &format!("M{connection}"), 1), true, connection != 2);
        }
        assert_eq!(order(&mut queue, |_| true), [2, 0, 1]);
    }

    #[test]
    fn one_hash_serves_all_logins_of_a_user() {
        let mut queue = HashQueue::default();
        for connection in 1..=3 {
            queue.push(request(connection, "M", 1), true, false);
        }
        let taken = queue.take(|_| true).unwrap();
        assert!(queue.take(|_| true).is_none());
        let others = queue.finish(&taken, true);
        assert_eq!(others.iter().map(|r| r.connection).collect::<Vec<_>>(), [2, 3]);
        assert!(queue.take(|_| true).is_none());
    }

    #[test]
    fn wasted_hash_table_is_bounded() {
        let mut queue = HashQueue::default();
        queue.push(request(0, "LAST", 250), true, false);
        for n in 0..10_000_u64 {
            let mut attacker = request(n + 1, "X", 1);
            attacker.address = Ipv4Addr::from_bits(n as u32 + 1).into();
            queue.push(attacker, false, false);
            let taken = queue.take(|c| c != 0 || n > 0).unwrap();
            queue.finish(&taken, false);
            assert!(queue.wasted_by_network.len() <= WASTED_MAX);
        }
    }
}
