//! Market-maker protection: removes the orders of a session, or of one group of its orders, if it trades too much in a
//! time window.
//!
//! Executions are counted as they happen. When a protection trips, its orders are cancelled after the current record,
//! and new ones are rejected until it is reset. Nothing here allocates after `grow`.

use crate::table::{NONE, Progress, grow_in_steps, in_steps};
use alloc::vec::Vec;
use lockstep_record::{SessionId, Timestamp};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Protection {
    /// Length of the window in ns.
    pub window: u64,
    /// Maximum executed quantity per window; 0 = no limit. Quantities are real ones, in 10^-9, so that those of
    /// different scales add up.
    pub quantity_max: u128,
    /// Highest number of executions in a window; 0 = no limit.
    pub executions_max: u32,
    /// 0 = all orders of the session; otherwise the group + 1.
    pub group_key: u32,
    /// Executions and executed quantity in the window that began at `start`.
    pub executions: u32,
    pub quantity: u128,
    pub start: Timestamp,
    pub tripped: bool,
    pub session: SessionId,
    /// Next protection in its session's list. In a free entry, the next free one.
    pub next: u32,
}

pub(crate) const FREE_PROTECTION: Protection = Protection {
    window: 0,
    quantity_max: 0,
    executions_max: 0,
    group_key: 0,
    executions: 0,
    quantity: 0,
    start: Timestamp(0),
    tripped: false,
    session: SessionId(0),
    next: NONE,
};

/// The value of `Protection.group_key` for a group, or for all orders.
pub(crate) fn group_key(by_group: bool, group_id: u16) -> u32 {
    if by_group { u32::from(group_id) + 1 } else { 0 }
}

impl Protection {
    #[inline(always)]
    pub fn covers(&self, group_id: u16) -> bool {
        self.group_key == 0 || self.group_key == u32::from(group_id) + 1
    }

    /// The group that it protects; `None` = all orders.
    pub fn group_id(&self) -> Option<u16> {
        self.group_key.checked_sub(1).map(|group| group as u16)
    }

    pub fn reset(&mut self) {
        self.executions = 0;
        self.quantity = 0;
        self.start = Timestamp(0);
        self.tripped = false;
    }

    /// Counts an execution. Returns whether the protection trips now.
    fn count(&mut self, quantity: u128, now: Timestamp) -> bool {
        if self.tripped {
            return false;
        }
        if now.0.saturating_sub(self.start.0) >= self.window {
            self.start = now;
            self.executions = 0;
            self.quantity = 0;
        }
        self.executions = self.executions.saturating_add(1);
        self.quantity = self.quantity.saturating_add(quantity);
        let many = self.executions_max != 0 && self.executions >= self.executions_max;
        let much = self.quantity_max != 0 && self.quantity >= self.quantity_max;
        self.tripped = many || much;
        self.tripped
    }
}

#[derive(Debug)]
pub(crate) struct Protections {
    table: Vec<Protection>,
    free: u32,
    /// Protections tripped by the current record. Empty between records.
    pub pending: Vec<u32>,
}

impl Protections {
    pub fn new() -> Self {
        Self { table: Vec::new(), free: NONE, pending: Vec::new() }
    }

    pub fn grow(&mut self, protections_max: u32, progress: Progress<'_>) {
        let from = self.table.len() as u32;
        grow_in_steps(&mut self.table, protections_max as usize, FREE_PROTECTION, progress);
        for index in in_steps((from..protections_max).rev(), progress) {
            self.table[index as usize].next = self.free;
            self.free = index;
        }
        self.pending.reserve_exact(protections_max as usize);
    }

    pub fn get(&self, index: u32) -> &Protection {
        &self.table[index as usize]
    }

    #[cfg(test)]
    pub fn get_mut(&mut self, index: u32) -> &mut Protection {
        &mut self.table[index as usize]
    }

    /// The protections of a session, by group. `first` is the first of them.
    pub fn list(&self, first: u32) -> impl Iterator<Item = &Protection> + Clone {
        let mut at = first;
        core::iter::from_fn(move || {
            let here = self.table.get(at as usize)?;
            at = here.next;
            Some(here)
        })
    }

    /// Counts an execution of an order of this group.
    #[inline(always)]
    pub fn executed(&mut self, first: u32, group_id: u16, quantity: u128, now: Timestamp) {
        let mut at = first;
        while at != NONE {
            let protection = &mut self.table[at as usize];
            if protection.covers(group_id) && protection.count(quantity, now) {
                self.pending.push(at);
            }
            at = self.table[at as usize].next;
        }
    }

    /// Returns whether new orders of this group are refused.
    pub fn refuses(&self, first: u32, group_id: u16) -> bool {
        self.list(first).any(|protection| protection.tripped && protection.covers(group_id))
    }

    /// Sets a session's protection, replacing one for the same orders. `first` is the head of the
    /// session's list. Returns `None` if the table is full.
    pub fn set(&mut self, first: &mut u32, new: &Protection) -> Option<()> {
        self.end(first, new.group_key);
        let index = self.free;
        if index == NONE {
            return None;
        }
        self.free = self.table[index as usize].next;
        let mut before = NONE;
        let mut at = *first;
        while at != NONE && self.table[at as usize].group_key < new.group_key {
            before = at;
            at = self.table[at as usize].next;
        }
        self.table[index as usize] = Protection { next: at, ..*new };
        if before == NONE {
            *first = index;
        } else {
            self.table[before as usize].next = index;
        }
        Some(())
    }

    /// Returns whether a session has a protection for exactly these orders.
    pub fn has(&self, first: u32, group_key: u32) -> bool {
        self.list(first).any(|protection| protection.group_key == group_key)
    }

    pub fn is_full(&self) -> bool {
        self.free == NONE
    }

    /// Removes a session's protection for these orders, if there is one.
    pub fn end(&mut self, first: &mut u32, group_key: u32) {
        let mut before = NONE;
        let mut at = *first;
        while at != NONE && self.table[at as usize].group_key != group_key {
            before = at;
            at = self.table[at as usize].next;
        }
        if at == NONE {
            return;
        }
        let next = self.table[at as usize].next;
        if before == NONE {
            *first = next;
        } else {
            self.table[before as usize].next = next;
        }
        self.table[at as usize] = Protection { next: self.free, ..FREE_PROTECTION };
        self.free = at;
    }

    /// Resets the protections of a session for which `selected` returns true.
    pub fn reset(&mut self, first: u32, selected: impl Fn(&Protection) -> bool) {
        let mut at = first;
        while at != NONE {
            let protection = &mut self.table[at as usize];
            if selected(protection) {
                protection.reset();
            }
            at = protection.next;
        }
    }

    pub fn reset_all(&mut self) {
        for protection in &mut self.table {
            protection.reset();
        }
    }
}
