//! A case, and the state in which it finds the venue.

use super::definition::{ordinary_order, upgrade};
use super::order::{BROKER, MAKER, Order, TAKER};
use super::venue::{Measurement, Venue};
use anyhow::{Context, Result, ensure};

pub struct Case {
    pub name: &'static str,
    /// The record kinds (`set_limits`) and admin commands (`SetLimits`) of which this is the worst case.
    pub covers: &'static [&'static str],
    /// Set if the operation is atomic: what its time is proportional to.
    pub item: Option<&'static str>,
    /// Whether the publisher lists all orders or balances for drop copy, which is atomic.
    pub lists_drop_copy: bool,
    pub start: Start,
    /// Measures once, checks the effect, and undoes what it has changed, except for orders and connections.
    script: fn(&mut Venue) -> Result<()>,
}

/// The venue at the start of a case. The day is always open, and every session is logged in.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Start {
    AllOrders,
    /// All orders, without the feature `corrections_0_4`. Such cases must come first.
    BeforeUpgrade,
    /// The case enters a deep book of its own.
    NoDeepBook,
    NoOrders,
    /// All orders, in a second venue without features, limits, positions or funds. Such cases must come last.
    Bare,
}

pub const fn case(name: &'static str, covers: &'static [&'static str], script: fn(&mut Venue) -> Result<()>) -> Case {
    Case { name, covers, item: None, lists_drop_copy: false, start: Start::AllOrders, script }
}

impl Case {
    /// Exempts the case from the target. `docs/reference/pauses.md` must say why, and which limit bounds it.
    pub const fn atomic(self, item: &'static str) -> Self {
        Self { item: Some(item), ..self }
    }

    /// Exempts the publisher from the target. `docs/reference/pauses.md` must list the case for it.
    pub const fn listing_drop_copy(self) -> Self {
        Self { lists_drop_copy: true, ..self }
    }

    pub const fn starting(self, start: Start) -> Self {
        Self { start, ..self }
    }

    pub fn run(&self, venue: &mut Venue) -> Result<Measurement> {
        venue.measurement = None;
        self.prepare(venue).context("before the case")?;
        (self.script)(venue)?;
        venue.settle()?;
        let measurement = venue.measurement.take().context("nothing was measured")?;
        for input in self.covers {
            ensure!(measurement.inputs.contains(*input), "{input} was not measured");
        }
        ensure!(self.item.is_none() || measurement.items != 0, "the atomic operation had no items");
        Ok(measurement)
    }

    /// Restores only what the previous case has removed, because a million orders take seconds.
    fn prepare(&self, venue: &mut Venue) -> Result<()> {
        let size = venue.size;
        if !matches!(self.start, Start::BeforeUpgrade | Start::Bare) && !venue.machine().features().corrections_0_4 {
            upgrade(venue)?;
        }
        for session in 1..=size.sessions {
            if !venue.session(session).connected {
                venue.log_in(session)?;
            }
        }
        let (ordinary, deep) = match self.start {
            Start::AllOrders | Start::BeforeUpgrade | Start::Bare => (size.orders - size.deep, size.deep),
            Start::NoDeepBook => (size.orders - size.deep, 0),
            Start::NoOrders => (0, 0),
        };
        let in_deep_book = |venue: &Venue| [MAKER, TAKER, BROKER].map(|id| venue.session(id).open_orders);
        if venue.machine().open_order_count() != ordinary + in_deep_book(venue).iter().sum::<u32>() {
            venue.admin(r#"{"mass_cancel": {"all": true}}"#)?;
            venue.settle()?;
            venue.enter(ordinary, |index| ordinary_order(size, index))?;
        }
        if venue.has_special_book || in_deep_book(venue) != [deep, 0, 0] {
            for session in [MAKER, TAKER, BROKER] {
                venue.admin(serde_json::json!({"mass_cancel": {"session": session}}))?;
            }
            venue.settle()?;
            venue.enter(deep, Order::bid)?;
        }
        venue.has_special_book = deep == 0;
        venue.settle()?;
        let open = venue.machine().open_order_count();
        ensure!(open == ordinary + deep, "{open} orders are open, not {}", ordinary + deep);
        let connections = venue.agents.connections.logged_in();
        ensure!(connections >= size.sessions.into(), "order entry has only {connections} connections");
        Ok(())
    }
}
