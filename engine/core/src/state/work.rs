//! The work of the present record, or of the start of a batch. It is compared with `Features::work_max`.

/// Starts at 0 with each record, so it is not part of the image.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Work {
    /// One for each execution, each stop that was triggered and each stop or pegged order that acted.
    pub done: u32,
    /// Stops that were triggered. They are also counted separately, so that an order which used all its executions
    /// still triggers the stops that its trades reach.
    pub triggered: u32,
}
