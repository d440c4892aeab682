//! Random 16-byte ids of a cluster, a timeline, a journal, a log buffer and a boot.
#![allow(missing_debug_implementations, reason = "hidden types that the derive of `KnownLayout` generates")]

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
            /// The all-zero id, which stands for "none".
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
    /// Identifies the nodes that share one log. Created by `format` on the first node.
    ClusterId;
    /// Identifies one history of the log. It changes only at a forced promotion.
    TimelineId;
    /// Identifies one node's copy of the log.
    JournalId;
    /// Identifies one initialisation of a log buffer.
    LogBufferId;
    /// Identifies one boot of the machine.
    BootId;
}

/// Returns 16 random bytes from the operating system. Never use them where the result must be
/// deterministic.
pub fn random_id() -> io::Result<[u8; 16]> {
    let mut id = [0; 16];
    getrandom::fill(&mut id)?;
    Ok(id)
}

impl TimelineId {
    /// Derives the id of timeline `number` from `self`, the id of timeline 0.
    pub fn numbered(mut self, number: u64) -> Self {
        for (byte, mark) in self.0.iter_mut().zip(number.to_le_bytes()) {
            *byte ^= mark;
        }
        self
    }
}

impl LogBufferId {
    /// Returns a new id from the operating system's random source.
    pub fn random() -> io::Result<Self> {
        random_id().map(Self)
    }
}

impl BootId {
    /// The current boot, from `/proc/sys/kernel/random/boot_id`.
    pub fn current() -> io::Result<Self> {
        let text = std::fs::read_to_string("/proc/sys/kernel/random/boot_id")?;
        Self::parse(&text)
            .ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, "/proc/sys/kernel/random/boot_id is not a UUID"))
    }

    fn parse(text: &str) -> Option<Self> {
        hex::FromHex::from_hex(text.trim().replace('-', "")).ok().map(Self)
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
