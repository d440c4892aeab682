//! The ids by which a driver and its handler refer to connections and listeners.

/// Id of one connection: `generation: u32 << 32 | slot: u32`, with generations from 1.
///
/// The generation of a slot rises each time the slot is freed. A slot that has used all generations is not used again.
/// So an id never repeats, and a request with an old id does nothing.
#[derive(Copy, Clone, Eq, PartialEq, Ord, PartialOrd, Hash, Debug)]
pub struct ConnectionId(pub u64);

impl ConnectionId {
    pub(crate) const fn new(slot: u32, generation: u32) -> Self {
        Self((generation as u64) << 32 | slot as u64)
    }

    /// The slot, `0..connections_max`, which can be the index into the caller's own table. It is unique only among live
    /// connections, so compare the whole id before you trust an entry.
    #[must_use]
    pub const fn slot(self) -> u32 {
        self.0 as u32
    }

    /// How often the slot was used before, plus one.
    #[must_use]
    pub const fn generation(self) -> u32 {
        (self.0 >> 32) as u32
    }
}

/// A listening socket of a driver. Ids count from 0 in the order of [`crate::Driver::listen`].
#[derive(Copy, Clone, Eq, PartialEq, Hash, Debug)]
pub struct ListenerId(pub u32);
