//! Funded accounts: what an order costs, market buys, and deposits, withdrawals and other transfers.
//!
//! Only `transfer.rs` changes the supply of an asset. A trade moves amounts between accounts.

pub(crate) mod budget;
pub(crate) mod funded;
mod market_buy;
mod mismatch;
pub(crate) mod transfer;
