//! Live orders in the image. `image/book.rs` lists those that rest in a book.

mod client_order_ids;
pub(crate) mod order;
mod peg;
mod stop;
