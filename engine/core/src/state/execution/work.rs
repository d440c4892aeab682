//! The work of the current record, or of the start of a batch. It is compared with `Features::work_max`.

/// Starts at 0 with each record, so it is not part of the image.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Work {
    /// One unit per execution, per triggered stop, and per activated stop or pegged order.
    pub done: u32,
    /// Triggered stops. They are also counted separately, so that an order that used all its
    /// executions still triggers the stops that its trades reach.
    pub triggered: u32,
}
