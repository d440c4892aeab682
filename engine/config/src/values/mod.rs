//! Single values of a configuration: how they are parsed, and their checks.

pub mod api_key;
pub(crate) mod password;
pub(crate) mod proxies;
pub mod real;
pub mod units;
pub(crate) mod validate;
