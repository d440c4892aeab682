//! The metrics that the engine derives from the state machine and its events. They only read the state.

mod obstacles;
mod rules;
pub(crate) mod trading;
