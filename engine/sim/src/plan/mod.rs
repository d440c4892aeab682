//! What a run is to do: its scenario, its kinds of fault, and the steps at which they are aimed.

pub(crate) mod aim;
pub(crate) mod fault;
pub(crate) mod run;
pub(crate) mod scenario;
