//! The values of the features that have a fixed field in every image. `active.rs` writes all others.

use crate::image::walk::Walk;
use crate::state::features::values::Features;

pub(crate) fn walk_features(walk: &mut impl Walk, features: &mut Features) {
    let Features {
        set_version,
        price_max,
        quantity_max,
        displays_max,
        scan_limit,
        sweep_first,
        sweep_slice,
        sweep_cancel_cost,
        sweeps_of_session_max,
        sweeps_max,
        post_only_reprice: _, // with the active features
        live_allocation: _,
        reduced_percent_min: _,
        reprice_ticks_max: _,
        professional_customers: _,
        attribution: _,
        work_max: _,
        rules: _,
        order_rules: _,
        has_order_rule: _,
        reject_reasons: _,
        market_status: _,
        funds: _,
        instrument_limits: _,
        live_prices: _,
        partition: _,
        corrections_0_3: _,
        rules_2: _,
        corrections_0_4: _,
        corrections_0_5: _,
        named_rules: _,
        #[cfg(feature = "future")]
            orders_max: _,
        fast_quantity_max: _, // calculated
        fast_price_max: _,
    } = features;
    walk.u64(set_version);
    walk.u64(price_max);
    walk.u32(quantity_max);
    walk.u32(displays_max);
    walk.u32(scan_limit);
    walk.u32(sweep_first);
    walk.u32(sweep_slice);
    walk.u32(sweep_cancel_cost);
    walk.u32(sweeps_of_session_max);
    walk.u32(sweeps_max);
}
