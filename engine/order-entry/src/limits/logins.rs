//! Limits login attempts, to prevent password guessing and CPU exhaustion through hashing.
//!
//! Wrong passwords count against the sender's address and against the user; accepted logins count
//! against the user. A count decays by one per period, and at its maximum no password is hashed. An
//! attacker cannot lock a user out at the address of that user's last login: the user's failure
//! count does not apply there, and a hit in the login cache (`passwords/cache.rs`) is always
//! accepted. The tables have a fixed size, so addresses that overflow them share one count.
//!
//! The keys of the trading API have a rule of their own ([`LoginLimits::is_key_limited`]), because many customers share
//! an address, and their bots keep using credentials that have been replaced.

use crate::passwords::network_of;
use lockstep_config::LoginsConfig;
use lockstep_runtime::keyed_hash::KeyedHash;
use std::collections::HashMap;
use std::net::IpAddr;

/// A count that decays by one per period.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
struct Tally {
    count: u32,
    /// When the count last decayed, or when it began.
    since_ns: u64,
}

impl Tally {
    fn decay(&mut self, now_ns: u64, period_ns: u64) {
        let periods = now_ns.saturating_sub(self.since_ns) / period_ns;
        if periods >= u64::from(self.count) {
            *self = Self::default();
        } else {
            self.count -= periods as u32;
            self.since_ns += periods * period_ns;
        }
    }

    fn add(&mut self, now_ns: u64) {
        if self.count == 0 {
            self.since_ns = now_ns;
        }
        self.count = self.count.saturating_add(1);
    }
}

#[derive(Clone, Copy, Debug, Default)]
struct UserEntry {
    failures: Tally,
    logins: Tally,
    /// The address of the user's last successful login.
    good_address: Option<u64>,
}

#[derive(Clone, Copy, Debug, Default)]
struct AddressEntry {
    address: u64,
    failures: Tally,
}

/// So many wrong passwords for an API key mean that someone is guessing. The trading API repeats a replaced key's login
/// with a backoff, which stays below this.
const KEY_FAILURES_MAX: u32 = 10;

/// Number of entries in one set of the address table.
const WAYS: usize = 8;

/// Counts login attempts by address and by user.
#[derive(Debug)]
pub struct LoginLimits {
    config: LoginsConfig,
    failure_period_ns: u64,
    login_period_ns: u64,
    /// Sets of `WAYS` entries. An entry with count 0 is free.
    addresses: Vec<[AddressEntry; WAYS]>,
    hash: KeyedHash,
    /// Failures from addresses whose set was full with other addresses.
    overflow: Tally,
    /// Only users that exist, so there are no more than sessions.
    users: HashMap<[u8; 6], UserEntry>,
}

/// How a login may be checked now.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Allowance {
    /// The password may be hashed.
    Hash,
    /// There were too many failures. Only a hit in the login cache is accepted.
    CacheOnly,
    /// The user has logged in too often.
    Nothing,
}

fn reached(tally: Tally, max: u32) -> bool {
    max != 0 && tally.count >= max
}

impl LoginLimits {
    /// `users_max` is the number of users for which memory is allocated in advance.
    pub fn new(config: LoginsConfig, users_max: usize, hash: KeyedHash) -> Self {
        const MS: u64 = 1_000_000;
        let sets = (config.addresses_max as usize).div_ceil(WAYS).max(1);
        Self {
            failure_period_ns: config.failure_period_ms.saturating_mul(MS).max(1),
            login_period_ns: config.login_period_ms.saturating_mul(MS).max(1),
            addresses: vec![[AddressEntry::default(); WAYS]; sets],
            hash,
            overflow: Tally::default(),
            users: HashMap::with_capacity(users_max),
            config,
        }
    }

    /// The failures of an address, and whether it has its own entry. Otherwise it shares one count with other
    /// addresses.
    fn failures(&mut self, address: u64, now_ns: u64) -> (&mut Tally, bool) {
        let set = (self.hash.of(address) % self.addresses.len() as u64) as usize;
        let set = &mut self.addresses[set];
        for entry in set.iter_mut() {
            entry.failures.decay(now_ns, self.failure_period_ns);
        }
        let own = |e: &AddressEntry| e.failures.count != 0 && e.address == address;
        let free = |e: &AddressEntry| e.failures.count == 0;
        let found = set.iter().position(own).or_else(|| set.iter().position(free));
        if let Some(i) = found {
            set[i].address = address;
            return (&mut set[i].failures, true);
        }
        self.overflow.decay(now_ns, self.failure_period_ns);
        (&mut self.overflow, false)
    }

    /// Returns how a login may be checked now.
    pub fn allowance(&mut self, user: &[u8; 6], address: IpAddr, now_ns: u64) -> Allowance {
        let address = network_of(address);
        let failure_period = self.failure_period_ns;
        let login_period = self.login_period_ns;
        let mut is_usual_address = false;
        if let Some(entry) = self.users.get_mut(user) {
            entry.failures.decay(now_ns, failure_period);
            entry.logins.decay(now_ns, login_period);
            is_usual_address = entry.good_address == Some(address);
            if reached(entry.logins, self.config.user_logins_max) {
                return Allowance::Nothing;
            }
            if reached(entry.failures, self.config.user_failures_max) && !is_usual_address {
                return Allowance::CacheOnly;
            }
        }
        let max = self.config.address_failures_max;
        let (failures, own) = self.failures(address, now_ns);
        // An address without its own entry may be limited because of other addresses, unless the
        // user last logged in from it.
        if is_usual_address && !own || !reached(*failures, max) { Allowance::Hash } else { Allowance::CacheOnly }
    }

    /// Counts a wrong password against its address, and if `against_user` also against the user, who must exist.
    pub fn record_failure(&mut self, user: &[u8; 6], against_user: bool, address: IpAddr, now_ns: u64) {
        self.failures(network_of(address), now_ns).0.add(now_ns);
        if against_user {
            let entry = self.users.entry(*user).or_default();
            entry.failures.decay(now_ns, self.failure_period_ns);
            entry.failures.add(now_ns);
        }
    }

    /// Returns whether no password may be hashed for `user`, if that is an API key. Only the wrong passwords for this
    /// key from this address count, so neither other keys at the address nor guesses from elsewhere lock it out.
    pub fn is_key_limited(&mut self, user: &[u8; 6], address: IpAddr, now_ns: u64) -> bool {
        let is_usual_address =
            self.users.get(user).is_some_and(|entry| entry.good_address == Some(network_of(address)));
        let max = self.config.address_failures_max.min(KEY_FAILURES_MAX);
        // As in `allowance`, an address without its own entry may be limited because of others.
        let (failures, own) = self.failures(self.key_at(user, address), now_ns);
        reached(*failures, max) && (own || !is_usual_address)
    }

    /// Counts a wrong password of an API key.
    pub fn record_key_failure(&mut self, user: &[u8; 6], address: IpAddr, now_ns: u64) {
        self.failures(self.key_at(user, address), now_ns).0.add(now_ns);
    }

    /// What stands for a key at an address in the table of addresses.
    fn key_at(&self, &[a, b, c, d, e, f]: &[u8; 6], address: IpAddr) -> u64 {
        network_of(address) ^ self.hash.of(u64::from_le_bytes([a, b, c, d, e, f, 0, 0]))
    }

    /// Counts a correct password.
    pub fn record_success(&mut self, user: &[u8; 6], address: IpAddr, now_ns: u64) {
        let entry = self.users.entry(*user).or_default();
        entry.logins.decay(now_ns, self.login_period_ns);
        entry.logins.add(now_ns);
        entry.good_address = Some(network_of(address));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::Ipv4Addr;

    const SECOND: u64 = 1_000_000_000;
    const ALICE: [u8; 6] = *b"ALICE ";
    const BOB: [u8; 6] = *b"BOB   ";

    impl LoginLimits {
        fn allows(&mut self, user: &[u8; 6], address: IpAddr, now_ns: u64) -> bool {
            self.allowance(user, address, now_ns) == Allowance::Hash
        }
    }

    fn limits() -> LoginLimits {
        let config = LoginsConfig {
            address_failures_max: 5,
            user_failures_max: 3,
            failure_period_ms: 1_000,
            user_logins_max: 4,
            login_period_ms: 1_000,
            addresses_max: 16,
            ..LoginsConfig::default()
        };
        LoginLimits::new(config, 8, KeyedHash([7; 16]))
    }

    fn v4(last: u8) -> IpAddr {
        Ipv4Addr::new(10, 0, 0, last).into()
    }

    #[test]
    fn address_is_limited_until_failures_decay() {
        let mut limits = limits();
        for _ in 0..5 {
            assert!(limits.allows(&BOB, v4(1), SECOND));
            limits.record_failure(&BOB, false, v4(1), SECOND);
        }
        assert!(!limits.allows(&BOB, v4(1), SECOND));
        assert!(!limits.allows(&ALICE, v4(1), SECOND), "the limit applies to every user");
        assert!(limits.allows(&ALICE, v4(2), SECOND), "another address");
        assert!(!limits.allows(&BOB, v4(1), 2 * SECOND - 1));
        assert!(limits.allows(&BOB, v4(1), 2 * SECOND), "one has decayed");
        limits.record_failure(&BOB, false, v4(1), 2 * SECOND);
        assert!(!limits.allows(&BOB, v4(1), 2 * SECOND));
        assert!(limits.allows(&BOB, v4(1), 100 * SECOND));
    }

    /// Wrong passwords from many addresses must not lock out the user at the usual address.
    #[test]
    fn user_limit_exempts_usual_address() {
        let mut limits = limits();
        limits.record_success(&ALICE, v4(1), SECOND);
        for from in 10..13 {
            limits.record_failure(&ALICE, true, v4(from), SECOND);
        }
        assert!(!limits.allows(&ALICE, v4(20), SECOND));
        assert!(limits.allows(&ALICE, v4(1), SECOND));
        assert!(limits.allows(&BOB, v4(20), SECOND));
        assert!(limits.allows(&ALICE, v4(20), 2 * SECOND));
    }

    #[test]
    fn an_api_key_is_limited_only_where_its_own_password_is_guessed() {
        let mut limits = limits();
        for _ in 0..5 {
            assert!(!limits.is_key_limited(&ALICE, v4(1), SECOND));
            limits.record_key_failure(&ALICE, v4(1), SECOND);
        }
        assert!(limits.is_key_limited(&ALICE, v4(1), SECOND));
        assert!(!limits.is_key_limited(&ALICE, v4(2), SECOND), "another address");
        // Regression: these guesses from elsewhere, together with ALICE's failures, locked BOB out at home.
        (0..50).for_each(|_| limits.record_key_failure(&BOB, v4(2), SECOND));
        assert!(!limits.is_key_limited(&BOB, v4(1), SECOND), "another key");
        assert!(limits.allows(b"CAROL ", v4(1), SECOND), "an ordinary session");
        assert!(!limits.is_key_limited(&ALICE, v4(1), 2 * SECOND), "one has decayed");
    }

    #[test]
    fn repeated_logins_are_rate_limited() {
        let mut limits = limits();
        for _ in 0..4 {
            assert!(limits.allows(&ALICE, v4(1), SECOND));
            limits.record_success(&ALICE, v4(1), SECOND);
        }
        let often = limits.allowance(&ALICE, v4(1), SECOND);
        assert_eq!(often, Allowance::Nothing);
        assert!(limits.allows(&BOB, v4(1), SECOND), "other users at that address are not limited");
        assert!(limits.allows(&ALICE, v4(1), 2 * SECOND));
    }

    /// With more addresses than the table can hold, memory does not grow, and the other addresses share one count.
    #[test]
    fn many_addresses_use_limited_memory_and_do_not_lock_out_known_users() {
        let mut limits = limits();
        limits.record_success(&ALICE, v4(200), SECOND);
        let before = limits.addresses.len();
        let mut refused = 0;
        for host in 0..=255u8 {
            for net in 0..8u8 {
                let address: IpAddr = Ipv4Addr::new(172, 16, net, host).into();
                if limits.allows(&BOB, address, SECOND) {
                    limits.record_failure(&BOB, false, address, SECOND);
                } else {
                    refused += 1;
                }
            }
        }
        assert_eq!(limits.addresses.len(), before);
        assert!(refused > 2000, "{refused} of 2048");
        assert!(limits.allows(&ALICE, v4(200), SECOND));
        assert!(limits.users.len() == 1, "unknown users are not tracked");
    }

    #[test]
    fn zero_is_no_limit() {
        let config = LoginsConfig {
            address_failures_max: 0,
            user_failures_max: 0,
            user_logins_max: 0,
            ..LoginsConfig::default()
        };
        let mut limits = LoginLimits::new(config, 8, KeyedHash([7; 16]));
        for _ in 0..1000 {
            limits.record_failure(&ALICE, true, v4(1), SECOND);
            limits.record_success(&ALICE, v4(2), SECOND);
        }
        assert!(limits.allows(&ALICE, v4(1), SECOND));
        assert!(LoginsConfig::default().check().is_ok());
    }
}
