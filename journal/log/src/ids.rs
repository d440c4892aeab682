//! Random identities of 16 bytes: of a cluster, a lineage of the log, a journal, a log buffer and a boot.
#![allow(
    missing_debug_implementations,
    reason = "hidden types that the derive of `KnownLayout` generates"
)]

use std::io;
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

macro_rules! ids {
    ($($(#[$doc:meta])* $name:ident;)*) => {$(
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
        #[derive(FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
        #[repr(transparent)]
        pub struct $name(pub [u8; 16]);

        impl $name {
            pub const ZERO: Self = Self([0; 16]);
        }

        impl std::fmt::Display for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str(&hex::encode(self.0))
            }
        }

        impl std::fmt::Debug for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                write!(f, "{self}")
            }
        }
    )*};
}

ids! {
    /// The group of nodes that share one log. Made by `format` of its first node.
    ClusterId;
    /// One history of the log. It changes only if an operator forces a site to lead which cannot reach the old one.
    Lineage;
    /// One node's copy of the log.
    JournalId;
    /// One life of a log buffer, between two initialisations.
    LogBufferId;
    /// One boot of the machine.
    BootId;
}

/// Returns 16 random bytes of the operating system. Never use them where the result must be deterministic.
pub fn random_id() -> io::Result<[u8; 16]> {
    let mut id = [0; 16];
    getrandom::fill(&mut id)?;
    Ok(id)
}

impl Lineage {
    /// The lineage with this number, if `self` is the first one of the log. Number 0 is the first one.
    pub fn numbered(mut self, number: u64) -> Self {
        for (byte, mark) in self.0.iter_mut().zip(number.to_le_bytes()) {
            *byte ^= mark;
        }
        self
    }
}

impl LogBufferId {
    pub fn random() -> io::Result<Self> {
        random_id().map(Self)
    }
}

impl BootId {
    /// The current boot, from `/proc/sys/kernel/random/boot_id`.
    pub fn current() -> io::Result<Self> {
        let text = std::fs::read_to_string("/proc/sys/kernel/random/boot_id")?;
        Self::parse(&text).ok_or_else(|| {
            io::Error::new(
                io::ErrorKind::InvalidData,
                "/proc/sys/kernel/random/boot_id is no UUID",
            )
        })
    }

    fn parse(text: &str) -> Option<Self> {
        hex::FromHex::from_hex(text.trim().replace('-', ""))
            .ok()
            .map(Self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_boot_id_is_read_and_stays_the_same() {
        let first = BootId::current().unwrap();
        assert_ne!(first, BootId::ZERO);
        assert_eq!(first, BootId::current().unwrap());
        assert_eq!(BootId::parse("not a uuid"), None);
    }
}
