//! Balances and transfers in the image.

mod balances;
mod transfer;
