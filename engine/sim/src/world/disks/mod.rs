//! Power losses and damaged files, and the check that a loss of data is reported.

mod blackout;
pub(crate) mod loss;
pub(crate) mod outage;
mod power;
pub(crate) mod rot;
