//! Counts the defined firms or sessions, and chooses the id of the next one. Neither is ever deleted.

/// A summary of the ids in use. It is not in the image, and does not depend on the order in which the ids were added.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct UsedIds {
    pub count: u32,
    highest: u32,
    /// All ids from 1 up to this one are used, and the next one is not.
    contiguous: u32,
}

impl UsedIds {
    /// Counts a new id. Call it once for each id, when `is_used` has become true for it.
    pub fn add(&mut self, id: u32, is_used: impl Fn(u32) -> bool) {
        self.count += 1;
        self.highest = self.highest.max(id);
        while is_used(self.contiguous + 1) {
            self.contiguous += 1;
        }
    }

    /// 0 if no id is used.
    pub fn highest(&self) -> u32 {
        self.highest
    }

    /// The id after the highest used one, or else the lowest unused one.
    pub fn free(&self, id_max: u32) -> Option<u32> {
        [self.highest + 1, self.contiguous + 1].into_iter().find(|id| *id <= id_max)
    }
}
