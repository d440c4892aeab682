//! The exported tables: their names, columns and types of cells. CSV and Parquet have the same rows.
//!
//! A cell borrows its value, so that writing millions of rows allocates nothing for a cell.

use super::Written;
use crate::print::fields::put_text;
use crate::print::output::Failure;
use clap::ValueEnum;
use lockstep_runtime::notation::Decimal;
use std::io::Write;

#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub enum Table {
    /// One row for each event of an order: accepted, rejected, replaced, executed, canceled …
    Orders,
    /// One row for each side of a match
    Executions,
    /// One row for each match
    Trades,
    /// One row for each rejected request, with the request's fields
    Rejects,
    /// One row for each login, logout and lost connection
    Logins,
    /// One row for each definition of a session
    Sessions,
    /// One row for each definition of an instrument
    Instruments,
    /// One row for each settlement of a contract, and for each correction of one
    Settlements,
    /// One row for each firm's final position in a settled contract
    Positions,
    /// One row for each change of a balance: opening balance, deposit, withdrawal, trade or fee
    Ledger,
    /// One row for each operator command: identity, time, command and outcome
    Operator,
}

/// The type of a column.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ColumnType {
    Unsigned,
    /// A decimal number. Its places depend on the row's instrument.
    Price,
    /// Like `Price`.
    Quantity,
    /// A decimal number of an asset, with up to 18 places.
    Amount,
    /// ns since the Unix epoch, UTC.
    Time,
    Text,
}

#[derive(Clone, Copy, Debug)]
pub struct Column {
    pub name: &'static str,
    pub holds: ColumnType,
    /// True if a row may have no value here.
    pub optional: bool,
}

/// One value of a row.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Cell<'a> {
    Empty,
    Number(u64),
    Decimal(Decimal),
    Text(&'a str),
    /// Text from the wire protocol: padded with spaces, and possibly with any bytes in it.
    Wire(&'a [u8]),
    /// A client's id of an order, without padding. Spaces at its ends are a part of it.
    ClientId(&'a [u8]),
}

impl Cell<'_> {
    /// Appends the cell's text, if it has any.
    pub fn put(&self, out: &mut Vec<u8>) {
        match self {
            Self::Text(text) => out.extend_from_slice(text.as_bytes()),
            Self::Wire(bytes) | Self::ClientId(bytes) => put_text(bytes, out),
            // Writing to a Vec cannot fail.
            Self::Decimal(decimal) => drop(write!(out, "{decimal}")),
            Self::Empty | Self::Number(_) => {}
        }
    }
}

impl From<u64> for Cell<'_> {
    fn from(number: u64) -> Self {
        Self::Number(number)
    }
}

impl From<Decimal> for Cell<'_> {
    fn from(decimal: Decimal) -> Self {
        Self::Decimal(decimal)
    }
}

impl From<u32> for Cell<'_> {
    fn from(number: u32) -> Self {
        Self::Number(number.into())
    }
}

impl From<u8> for Cell<'_> {
    fn from(number: u8) -> Self {
        Self::Number(number.into())
    }
}

impl<'a> From<&'a str> for Cell<'a> {
    fn from(text: &'a str) -> Self {
        Self::Text(text)
    }
}

impl<'a, const N: usize> From<&'a [u8; N]> for Cell<'a> {
    fn from(bytes: &'a [u8; N]) -> Self {
        Self::Wire(bytes)
    }
}

/// A letter from the wire protocol.
impl<'a> From<&'a u8> for Cell<'a> {
    fn from(letter: &'a u8) -> Self {
        Self::Wire(std::slice::from_ref(letter))
    }
}

impl<'a, T: Into<Self>> From<Option<T>> for Cell<'a> {
    fn from(value: Option<T>) -> Self {
        value.map_or(Self::Empty, Into::into)
    }
}

const fn column(name: &'static str, holds: ColumnType) -> Column {
    Column { name, holds, optional: false }
}

const fn optional(name: &'static str, holds: ColumnType) -> Column {
    Column { name, holds, optional: true }
}

use ColumnType::{Amount, Price, Quantity, Text, Time, Unsigned};

/// Defines a table's columns. They follow those in [`LOCATION`], which all tables have.
macro_rules! columns {
    ($($column:expr),* $(,)?) => {
        &[LOCATION[0], LOCATION[1], LOCATION[2], LOCATION[3], LOCATION[4], $($column),*]
    };
}

/// The log location of a row, and the trading day.
const LOCATION: [Column; 5] = [
    column("sequence", Unsigned),
    column("index", Unsigned),
    // Where the batch begins in the log; empty for what comes from a snapshot.
    optional("position", Unsigned),
    column("time", Time),
    optional("day", Unsigned),
];

const ORDERS: &[Column] = columns![
    column("session", Unsigned),
    column("firm", Text),
    column("user", Text),
    column("number", Unsigned),
    column("event", Text),
    column("cause", Text),
    optional("cause_session", Unsigned),
    optional("order_reference", Unsigned),
    optional("first_sequence", Unsigned),
    column("user_ref_num", Unsigned),
    column("user_ref_idx", Unsigned),
    optional("original_user_ref_num", Unsigned),
    optional("instrument", Unsigned),
    optional("symbol", Text),
    optional("side", Text),
    optional("price", Price),
    optional("quantity", Quantity),
    optional("open", Quantity),
    optional("time_in_force", Text),
    optional("display", Text),
    optional("capacity", Text),
    optional("reason", Text),
    optional("match_number", Unsigned),
    optional("client_order_id", Text),
];

const EXECUTIONS: &[Column] = columns![
    column("session", Unsigned),
    column("firm", Text),
    column("user", Text),
    column("number", Unsigned),
    column("match_number", Unsigned),
    column("order_reference", Unsigned),
    column("user_ref_num", Unsigned),
    column("user_ref_idx", Unsigned),
    column("instrument", Unsigned),
    column("symbol", Text),
    column("side", Text),
    column("price", Price),
    column("quantity", Quantity),
    column("liquidity", Text),
    column("open", Quantity),
    column("client_order_id", Text),
    optional("broken_at", Time),
    optional("fee", Amount),
    optional("fee_asset", Text),
];

const TRADES: &[Column] = columns![
    column("match_number", Unsigned),
    column("instrument", Unsigned),
    column("symbol", Text),
    column("price", Price),
    column("quantity", Quantity),
    optional("aggressor", Text),
    column("buy_session", Unsigned),
    column("buy_firm", Text),
    column("buy_user", Text),
    column("buy_order_reference", Unsigned),
    column("sell_session", Unsigned),
    column("sell_firm", Text),
    column("sell_user", Text),
    column("sell_order_reference", Unsigned),
    optional("broken_at", Time),
];

const REJECTS: &[Column] = columns![
    column("session", Unsigned),
    column("firm", Text),
    column("user", Text),
    column("number", Unsigned),
    column("request", Text),
    column("user_ref_num", Unsigned),
    column("user_ref_idx", Unsigned),
    optional("symbol", Text),
    optional("side", Text),
    // These are text, because the scale is unknown if the symbol is.
    optional("price", Text),
    optional("quantity", Text),
    column("reason", Text),
    column("reason_name", Text),
    column("client_order_id", Text),
    optional("rule", Text),
    optional("rule_number", Unsigned),
];

const LOGINS: &[Column] = columns![
    column("event", Text),
    column("session", Unsigned),
    column("firm", Text),
    column("user", Text),
    optional("connection", Unsigned),
    optional("address", Text),
    optional("port", Unsigned),
    optional("reason", Text),
];

const SESSIONS: &[Column] = columns![
    column("session", Unsigned),
    column("firm", Text),
    column("user", Text),
    column("order_entry", Text),
    column("cancel_on_disconnect", Text),
    column("broker", Text),
];

const INSTRUMENTS: &[Column] = columns![
    column("instrument", Unsigned),
    column("symbol", Text),
    optional("name", Text),
    optional("base_currency", Text),
    optional("quote_currency", Text),
    optional("isin", Text),
    column("locate", Unsigned),
    // The value of 1 in a price or quantity field of OUCH and ITCH.
    column("price_unit", Price),
    column("quantity_unit", Quantity),
    column("tick_size", Price),
    column("lot_size", Quantity),
    optional("price_min", Price),
    optional("expires_at", Time),
    column("retired", Text),
];

const SETTLEMENTS: &[Column] =
    columns![column("instrument", Unsigned), column("symbol", Text), column("settlement_price", Price),];

const POSITIONS: &[Column] = columns![
    column("instrument", Unsigned),
    column("symbol", Text),
    column("settlement_price", Price),
    column("firm", Text),
    // Negative for a short position.
    column("quantity", Quantity),
];

const LEDGER: &[Column] = columns![
    // The firm's id, which stays if its code changes; 0 for the fee account.
    column("account", Unsigned),
    column("firm", Text),
    column("asset", Text),
    column("kind", Text),
    // Negative for a debit.
    column("change", Amount),
    column("balance", Amount),
    optional("transfer_id", Unsigned),
    optional("match_number", Unsigned),
    optional("symbol", Text),
    // 0 for a manual transfer.
    optional("transfer_series", Unsigned),
];

const OPERATOR: &[Column] = columns![
    optional("operator", Text),
    column("command", Text),
    column("arguments", Text),
    optional("outcome", Text),
];

impl Table {
    pub const ALL: [Self; 11] = [
        Self::Orders,
        Self::Executions,
        Self::Trades,
        Self::Rejects,
        Self::Logins,
        Self::Sessions,
        Self::Instruments,
        Self::Settlements,
        Self::Positions,
        Self::Ledger,
        Self::Operator,
    ];

    pub fn name(self) -> &'static str {
        match self {
            Self::Orders => "orders",
            Self::Executions => "executions",
            Self::Trades => "trades",
            Self::Rejects => "rejects",
            Self::Logins => "logins",
            Self::Sessions => "sessions",
            Self::Instruments => "instruments",
            Self::Settlements => "settlements",
            Self::Positions => "positions",
            Self::Ledger => "ledger",
            Self::Operator => "operator",
        }
    }

    pub fn columns(self) -> &'static [Column] {
        match self {
            Self::Orders => ORDERS,
            Self::Executions => EXECUTIONS,
            Self::Trades => TRADES,
            Self::Rejects => REJECTS,
            Self::Logins => LOGINS,
            Self::Sessions => SESSIONS,
            Self::Instruments => INSTRUMENTS,
            Self::Settlements => SETTLEMENTS,
            Self::Positions => POSITIONS,
            Self::Ledger => LEDGER,
            Self::Operator => OPERATOR,
        }
    }
}

/// Writes the rows of a table. Cells are in the order of its columns.
pub trait TableWriter {
    fn row(&mut self, cells: &[Cell<'_>]) -> Result<(), Failure>;
    fn finish(self: Box<Self>) -> Result<Written, Failure>;
}

/// The files of an export, by table.
pub type Writers = Vec<(Table, Box<dyn TableWriter>)>;
