//! Enters, replaces and modifies orders, holds stop and pegged orders, and answers account queries.
//!
//! The code here creates live orders and changes their terms. It leaves trades to `execution`, and removals to
//! `cancels`.

mod account_query;
mod amendment;
mod entry;
mod modify;
mod peg;
mod post_only;
pub(crate) mod reduction;
mod replace;
mod room;
mod stop;
mod trade_or_rest;
mod user_ref;
