//! Features, order rules and unconfirmed changes in the image.

pub(crate) mod active;
mod confirmation;
mod order_rule;
pub(crate) mod values;
