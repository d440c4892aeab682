//! An instrument's collars, and the parameters of its auctions.

use crate::image::walk::Walk;
use crate::state::market::collar::AuctionParameters;

pub(super) fn walk_parameters(walk: &mut impl Walk, parameters: &mut AuctionParameters) {
    let AuctionParameters {
        static_collar,
        dynamic_collar,
        static_collar_ticks,
        dynamic_collar_ticks,
        collar_action,
        duration_ms,
        random_end_ms,
        indication_interval_ms,
    } = parameters;
    walk.u32(static_collar);
    walk.u32(dynamic_collar);
    walk.u32(static_collar_ticks);
    walk.u32(dynamic_collar_ticks);
    walk.u8(collar_action);
    walk.u32(duration_ms);
    walk.u32(random_end_ms);
    walk.u32(indication_interval_ms);
}
