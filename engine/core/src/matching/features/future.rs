//! The feature `orders_max`, which no release has. The tests in `engine/core/next-release` use it as if a later
//! release had added it: with a rule, a field of the state, and a record kind and a section of the image that exist
//! only while the feature is active.

use crate::matching::reports::outbox::Outbox;
use crate::state::machine::StateMachine;
use lockstep_record::event::{EventSink, Refusal};
use lockstep_record::{Body, Kind, Policy, Record};

/// Sets the number of orders that count towards `orders_max`. No release has this kind, or may use its number.
#[derive(Clone, Copy, Debug)]
pub struct SetOrderCount(pub u64);

impl Body for SetOrderCount {
    type Archived = [u8; 8];
    const KIND: Kind = Kind(0xFFFE);
    const VERSION: u8 = 1;
    const POLICY: Policy = Policy::Reject;
    const LENGTH: usize = 8;

    fn write(&self, out: &mut [u8]) {
        out.copy_from_slice(&self.0.to_le_bytes());
    }

    fn view(bytes: &[u8]) -> Option<&[u8; 8]> {
        bytes.try_into().ok()
    }

    fn from_archived(archived: &[u8; 8]) -> Self {
        Self(u64::from_le_bytes(*archived))
    }
}

impl StateMachine {
    pub(crate) fn set_order_count<S: EventSink>(
        &mut self,
        _: &Record<'_>,
        body: &[u8; 8],
        _: &mut Outbox<'_, S>,
    ) -> Result<(), Refusal> {
        let count = u32::try_from(SetOrderCount::from_archived(body).0);
        self.active.orders = count.map_err(|_| Refusal::Value)?;
        Ok(())
    }

    /// Counts an order. Returns whether it exceeds `orders_max`.
    pub(crate) fn is_beyond_orders_max(&mut self) -> bool {
        if self.features.orders_max == u32::MAX {
            return false;
        }
        let is_beyond = self.active.orders >= self.features.orders_max;
        self.active.orders += u32::from(!is_beyond);
        is_beyond
    }

    /// Resets the count when the feature is reverted.
    pub(crate) fn follow_future(&mut self) {
        if self.features.orders_max == u32::MAX {
            self.active.orders = 0;
        }
    }
}
