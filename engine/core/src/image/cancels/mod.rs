//! Unfinished cancels in the image. Loading calculates the pending expiries from the time, the sweeps and the
//! instruments.

mod pending_cancels;
mod sweep;
