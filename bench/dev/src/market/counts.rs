//! Counts what a LOBSTER replay did and skipped, with the reasons. Every row and message is counted
//! exactly once.

use super::report::{Compared, Counts, Line, line};
use serde::Serialize;
use std::collections::BTreeMap;
use std::fmt;

/// Why the book after a row was not compared.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum NotCompared {
    /// There is no earlier row to compare with.
    FirstRow,
    /// The only visible level of a side became empty, and the next one cannot be predicted.
    OnlyLevelRevealed,
    /// The row contradicts the row before it and its own message.
    FileContradictsItself,
    /// An earlier row could not be entered because its book was crossed, so the venue's book differs from the file's.
    OutOfStep,
}

impl fmt::Display for NotCompared {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::FirstRow => "first row: no row before it",
            Self::OnlyLevelRevealed => "a side's only visible level emptied: the next one cannot be predicted",
            Self::FileContradictsItself => "the file contradicts itself",
            Self::OutOfStep => "an earlier row could not be entered",
        })
    }
}

/// Why a message was not sent.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Skip {
    HiddenExecution,
    CrossTrade,
    Halt,
    OutsideView,
    NotInBook,
    NotAtBest,
    Crossing,
    OutOfStep,
    FirstRow,
}

impl fmt::Display for Skip {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::HiddenExecution => "type 5: execution of a hidden order",
            Self::CrossTrade => "type 6: trade in an auction",
            Self::Halt => "type 7: halt or resumption",
            Self::OutsideView => "outside the visible levels",
            Self::NotInBook => "exceeds its level's quantity",
            Self::NotAtBest => "execution away from the best price",
            Self::Crossing => "new order that would trade with the visible book",
            Self::OutOfStep => "an earlier row could not be entered",
            Self::FirstRow => "first row: already included in its levels",
        })
    }
}

/// The counts of a plan: rows, messages, orders, levels or quantity, as each name indicates.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize)]
pub struct PlanCounts {
    /// Number of levels on each side of the file; 0 for an empty file.
    pub depth: usize,
    pub rows: u64,
    /// Rows that will be compared on both sides.
    pub rows_planned: u64,
    pub rows_not_compared: BTreeMap<NotCompared, u64>,
    /// Messages of type 1, entered by the maker's session.
    pub new_orders: u64,
    /// Cancels (types 2 and 3) of the order that the message refers to.
    pub cancels_direct: u64,
    /// Cancels of revealed liquidity, because the order predates the file.
    pub cancels_predating_file: u64,
    /// Cancels of revealed liquidity, because the order had left the visible levels and returned.
    pub cancels_left_view: u64,
    /// Cancels of another order, because the queues of the file and the venue have diverged.
    pub cancels_queue_diverged: u64,
    /// Executions (type 4) of the order at the front of its queue.
    pub executions_named_in_front: u64,
    /// Executions of an order that is not at the front of its queue.
    pub executions_named_behind: u64,
    /// Executions of revealed liquidity at the front of the queue.
    pub executions_revealed: u64,
    /// Executions of revealed liquidity that is not at the front of the queue.
    pub executions_revealed_behind: u64,
    pub messages_skipped: BTreeMap<Skip, u64>,
    /// Levels entered by the reveal session: those of the first row, those that came into view, and
    /// those that grew without a message.
    pub levels_revealed_first_row: u64,
    pub levels_revealed_into_view: u64,
    pub levels_revealed_grown: u64,
    pub quantity_revealed: u64,
    /// Levels of a row with a crossed book, which no venue can have.
    pub levels_not_revealed_crossed: u64,
    pub levels_left_view: u64,
    pub orders_left_view: u64,
    /// Levels that were larger than in the file and were reduced.
    pub levels_trimmed: u64,
}

impl PlanCounts {
    pub(super) fn not_compared(&mut self, why: NotCompared) {
        *self.rows_not_compared.entry(why).or_default() += 1;
    }

    pub(super) fn skip(&mut self, why: Skip) {
        *self.messages_skipped.entry(why).or_default() += 1;
    }

    pub(super) fn cancel(&mut self, is_named: bool, was_added: bool, has_other: bool) {
        let count = match (is_named, has_other, was_added) {
            (true, _, _) => &mut self.cancels_direct,
            (false, true, _) => &mut self.cancels_queue_diverged,
            (false, false, true) => &mut self.cancels_left_view,
            (false, false, false) => &mut self.cancels_predating_file,
        };
        *count += 1;
    }

    pub(super) fn execution(&mut self, is_front: bool, is_held: bool, front_is_revealed: bool) {
        let count = match (is_front, is_held, front_is_revealed) {
            (true, _, _) => &mut self.executions_named_in_front,
            (false, true, _) => &mut self.executions_named_behind,
            (false, false, true) => &mut self.executions_revealed,
            (false, false, false) => &mut self.executions_revealed_behind,
        };
        *count += 1;
    }

    pub(super) fn revealed(&mut self, is_first_row: bool, is_new_level: bool, quantity: u64) {
        let count = match (is_first_row, is_new_level) {
            (true, _) => &mut self.levels_revealed_first_row,
            (false, true) => &mut self.levels_revealed_into_view,
            (false, false) => &mut self.levels_revealed_grown,
        };
        *count += 1;
        self.quantity_revealed += quantity;
    }

    pub fn executions(&self) -> u64 {
        self.executions_named_in_front
            + self.executions_named_behind
            + self.executions_revealed
            + self.executions_revealed_behind
    }

    pub fn cancels(&self) -> u64 {
        self.cancels_direct + self.cancels_predating_file + self.cancels_left_view + self.cancels_queue_diverged
    }

    pub fn skipped(&self) -> u64 {
        self.messages_skipped.values().sum()
    }
}

impl Counts for PlanCounts {
    const ROW: &'static str = "row";

    fn compared_lines(&self, compared: &Compared) -> Vec<Line> {
        let depth = format!("{} level(s) per side", self.depth);
        let last_level = "newly visible, so not predictable";
        let fills = "order, size and price, by price-time priority";
        vec![
            line("rows", self.rows, &depth),
            line("rows compared", compared.rows, ""),
            line("  every visible level", compared.rows_in_full, ""),
            line("  all but one side's last level", compared.rows_but_last_level, last_level),
            line("levels compared", compared.levels, ""),
            line("executions compared", compared.fills, fills),
            line("open orders compared", compared.open_orders, "at the file's end"),
        ]
    }

    fn plan_lines(&self) -> Vec<Line> {
        let mut lines = Vec::new();
        for (why, count) in &self.rows_not_compared {
            lines.push(line("rows not compared", *count, &why.to_string()));
        }
        let cancels = "cancels of revealed liquidity";
        let diverged = "queues had diverged";
        lines.extend([
            line("orders entered", self.new_orders, "type 1"),
            line("cancels of the named order", self.cancels_direct, "types 2 and 3"),
            line(cancels, self.cancels_predating_file, "order predates the file"),
            line(cancels, self.cancels_left_view, "order had left the view"),
            line("cancels of another order", self.cancels_queue_diverged, diverged),
            line("executions, named order in front", self.executions_named_in_front, "type 4"),
            line("executions, named order behind", self.executions_named_behind, diverged),
            line("executions of revealed liquidity", self.executions_revealed, ""),
            line("  not in front", self.executions_revealed_behind, diverged),
        ]);
        for (why, count) in &self.messages_skipped {
            lines.push(line("messages skipped", *count, &why.to_string()));
        }
        let revealed = "levels revealed";
        let left = format!("{} orders cancelled", self.orders_left_view);
        lines.extend([
            line(revealed, self.levels_revealed_first_row, "by the first row"),
            line(revealed, self.levels_revealed_into_view, "came into view"),
            line(revealed, self.levels_revealed_grown, "grew without a message"),
            line("levels not revealed", self.levels_not_revealed_crossed, "would have crossed"),
            line("quantity revealed", self.quantity_revealed, ""),
            line("levels left the view", self.levels_left_view, &left),
            line("levels trimmed", self.levels_trimmed, "larger than the file shows"),
        ]);
        lines
    }
}
