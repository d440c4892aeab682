//! Paging by time, for ccxt, which ignores cursors.
//!
//! ccxt requests the next page with `end_date` one millisecond before the oldest row that it has. All fills of one
//! order can have the same time, so it would silently skip the rest of that millisecond. Such a request therefore
//! continues where the key's previous page was cut. The cuts are stored when the process stops, because a client may be
//! between two pages.

use super::queries::{Page, Statuses};
use super::stored::Stored;
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;

/// A key can page through so many lists at once.
const CUTS_MAX: usize = 32;
const MILLISECOND_NS: u64 = 1_000_000;

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum List {
    Orders(Statuses),
    /// All fills, or those of the order with this id.
    Fills(Option<u64>),
}

/// The oldest row of the response to `page`.
#[derive(Debug, Serialize, Deserialize)]
pub struct Cut {
    pub list: List,
    pub page: Page,
    pub cursor: u64,
    pub time_ns: u64,
}

/// The cuts of a key's last pages, oldest first.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Cuts(VecDeque<Cut>);

/// A cut is only compared with requests.
impl Stored for Cuts {
    fn is_in_range(&self) -> bool {
        true
    }
}

impl Cuts {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Keeps the cut of a page, unless its request had a cursor: such a client does not page by time.
    pub fn record(&mut self, cut: Cut) {
        if cut.page.after.is_some() || cut.page.before.is_some() {
            return;
        }
        if self.0.len() == CUTS_MAX {
            self.0.pop_front();
        }
        self.0.push_back(cut);
    }

    /// Returns `page` with a cursor in place of its end, if it differs from a recent one only by ending just before it.
    pub fn continued(&self, list: List, page: Page) -> Page {
        for cut in self.0.iter().rev().filter(|cut| cut.list == list) {
            let start_ns = *cut.page.times_ns.start();
            let millisecond_start_ns = cut.time_ns - cut.time_ns % MILLISECOND_NS;
            let end_ns = millisecond_start_ns.saturating_sub(1);
            let next_page = Page { times_ns: start_ns..=end_ns, limit: page.limit, ..cut.page.clone() };
            if page == next_page {
                return Page { times_ns: start_ns..=u64::MAX, after: Some(cut.cursor), ..page };
            }
        }
        page
    }
}
