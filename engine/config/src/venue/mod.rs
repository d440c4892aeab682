//! The sections of a file that define the venue. They take effect only through the log.

pub(crate) mod capacity_fields;
pub(crate) mod definition_file;
pub(crate) mod firm_defaults;
pub(crate) mod instrument;
pub(crate) mod limits;
pub(crate) mod notional;
pub(crate) mod participant;
pub(crate) mod precision;
