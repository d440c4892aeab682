//! The capacities of the risk tables.

use crate::image::Loaded;
use crate::image::walk::{Reader, Walk, Writer};
use crate::state::machine::StateMachine;
use crate::state::risk::RiskBounds;

impl StateMachine {
    pub(crate) fn apply_risk_bounds(&mut self, reader: &Reader<'_>, bounds: &RiskBounds) -> Loaded {
        if !bounds.may_follow(&RiskBounds::default()) {
            return Err(reader.invalid("a risk table capacity is above its maximum"));
        }
        self.capacity.check(&self.bounds, bounds)?;
        let progress = &mut || ();
        self.risk.positions.grow(bounds.positions_max, progress);
        self.risk.trades.grow(bounds.trades_max, progress);
        self.risk.protections.grow(bounds.protections_max, progress);
        self.risk.bounds = *bounds;
        Ok(())
    }

    pub(crate) fn write_assets_max(&self, writer: &mut Writer<'_>) {
        writer.put(self.risk.bounds.assets_max);
    }

    pub(crate) fn read_assets_max(&mut self, reader: &mut Reader<'_>) -> Loaded {
        let bounds = RiskBounds { assets_max: reader.get()?, ..self.risk.bounds };
        if !bounds.may_follow(&self.risk.bounds) {
            return Err(reader.invalid("assets_max is out of range"));
        }
        self.capacity.check(&self.bounds, &bounds)?;
        self.risk.grow_assets(bounds.assets_max, &mut || ());
        Ok(())
    }
}

pub(crate) fn walk_risk_bounds(walk: &mut impl Walk, bounds: &mut RiskBounds) {
    // `write_assets_max` writes `assets_max`.
    let RiskBounds { positions_max, trades_max, protections_max, assets_max: _ } = bounds;
    walk.u32(positions_max);
    walk.u32(trades_max);
    walk.u32(protections_max);
}
