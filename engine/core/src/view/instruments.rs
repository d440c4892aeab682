//! Views of instruments: definition, trading state, auction and statistics.

use crate::book::allocation::Allocation;
use crate::state::definition::directory::DirectoryEntry;
use crate::state::definition::tick::TickBand;
use crate::state::machine::StateMachine;
use crate::state::market::band::{HaltedAuction, ReferenceParameters};
use crate::state::market::collar::AuctionParameters;
use crate::state::market::schedule::{NEVER, SCHEDULED, Schedule};
use crate::state::market::statistics::Statistics;
use crate::state::market::trading_state::TradingState;
use lockstep_record::ouch::imbalance;
use lockstep_record::{InstrumentId, InstrumentName, Locate, Price, Quantity, ReferenceData, Scale, Side, Timestamp};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct InstrumentView {
    pub instrument: InstrumentId,
    pub locate: Locate,
    pub symbol: [u8; 8],
    pub name: InstrumentName,
    /// The units of its prices and quantities.
    pub scale: Scale,
    pub tick_size: u32,
    /// The lowest valid price, if it is zero or negative. `None`: only positive prices are valid.
    pub price_min: Option<i32>,
    /// The highest price that the instrument can carry. Its definition and the feature `price_max` may set lower
    /// limits.
    pub price_ceiling: Price,
    pub lot_size: Quantity,
    /// True if it has expired or was removed from trading. It is deleted when the next day begins; a contract only
    /// after its settlement.
    pub retired: bool,
    /// `None` if it is not a contract.
    pub expires_at: Option<Timestamp>,
    pub settlement_price: Option<Price>,
    pub state: TradingState,
    pub allocation: Allocation,
}

impl InstrumentView {
    /// Returns whether it is a contract that has ended and needs a settlement price.
    pub fn awaits_settlement(&self) -> bool {
        self.retired && self.expires_at.is_some() && self.settlement_price.is_none()
    }
}

/// The limits of a new order, from the instrument's definition and the active features, in the instrument's units.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct OrderLimits {
    pub price_min: Price,
    pub price_max: Price,
    pub quantity_max: Quantity,
}

/// The current position of an instrument's collars.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CollarView {
    pub parameters: AuctionParameters,
    pub reference_price: Option<Price>,
    /// The lowest price to which the static collar lets a sell trade, and the highest for a buy. With the feature
    /// `corrections_0_4`, the edges of the band.
    pub static_band: Option<(Price, Price)>,
    /// The price around which a dynamic collar would lie. `None` with `corrections_0_4`, where it is part of the band.
    pub dynamic_centre: Option<Price>,
    /// With `corrections_0_4`, the lowest and the highest reference price that can be reached without an operator.
    pub drift_range: Option<(Price, Price)>,
    /// With `corrections_0_4`, the smallest price times quantity that moves the reference price.
    pub notional_min: Option<u64>,
    /// With `corrections_0_5`, an auction that was halted beyond `drift_range`. The instrument then waits for an
    /// operator to set a reference price.
    pub halted_auction: Option<HaltedAuction>,
}

/// The current trading state of an instrument and its auction.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct AuctionView {
    pub state: TradingState,
    /// When the call phase ends, including its random part; 0 = no end time.
    pub call_ends: Timestamp,
    pub reference_price: Option<Price>,
    /// What would trade now. `None` if nothing would, or if the instrument is in no call phase.
    pub outcome: Option<OutcomeView>,
}

/// The result that an uncrossing would have.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct OutcomeView {
    pub price: Price,
    /// Quantity that would trade.
    pub quantity: u64,
    /// Unmatched quantity at this price or better.
    pub imbalance: u64,
    /// Side of the imbalance: `B`, `S`, or `N` for none.
    pub imbalance_side: u8,
}

/// What a live instrument may do without a new order or command.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PhaseView {
    pub instrument: InstrumentId,
    /// Between days, an auction that the close has interrupted counts as running.
    pub state: TradingState,
    /// The state that its schedule prescribes now. `None` if it has no schedule.
    pub scheduled: Option<TradingState>,
    /// 24 bits that change whenever the schedule advances, also to another day.
    pub schedule_position: u32,
    /// Whether continuous trading would begin with an uncrossing.
    pub is_crossed: bool,
    /// Whether a timer, a new day, a cancel or a broken trade could make its orders trade.
    pub may_trade_without_orders: bool,
    pub parameters: AuctionParameters,
}

impl PhaseView {
    /// What a suspension stores when it halts the instrument: its state, and above that the position of its schedule.
    pub fn halt_marker(&self) -> u32 {
        self.schedule_position << 8 | u32::from(self.state as u8)
    }
}

impl StateMachine {
    /// The live instrument that has this locate today.
    pub fn phase_at(&self, id: Locate) -> Option<PhaseView> {
        let instrument = self.instrument_at(id).filter(|_| self.instruments.is_live(id))?;
        let phase = self.instruments.phase(id);
        let state = if phase.interrupted.is_auction() { phase.interrupted } else { self.instruments.get(id).state };
        let passed = self.scheduled_times_passed(id);
        let scheduled = self.scheduled_state(id);
        // The closing auction has all of the instrument's books.
        let has_matches =
            self.is_crossed(id, TradingState::ClosingAuction) || self.pegs.any_of(id.0) || self.stops.any_of(id.0);
        Some(PhaseView {
            instrument,
            state,
            scheduled,
            schedule_position: (self.day.date % 1_000_000) << 4 | u32::from(self.day.open) << 3 | passed as u32,
            is_crossed: self.is_crossed(id, TradingState::Trading),
            may_trade_without_orders: has_matches
                && (scheduled.is_some() || state == TradingState::Trading || state.is_auction()),
            parameters: phase.parameters,
        })
    }

    fn scheduled_times_passed(&self, id: Locate) -> usize {
        if self.day.open { usize::from(self.instruments.phase(id).next_scheduled) } else { 0 }
    }

    /// The state that an instrument's schedule prescribes now. `None` if it has no schedule.
    pub(super) fn scheduled_state(&self, id: Locate) -> Option<TradingState> {
        let schedule = &self.instruments.phase(id).schedule;
        if schedule.is_none() {
            return None;
        }
        match (0..self.scheduled_times_passed(id)).rfind(|at| schedule.times_ms[*at] != NEVER) {
            Some(last_passed) => Some(SCHEDULED[last_passed]),
            None => Some(TradingState::Closed),
        }
    }

    /// The number of [`Self::instruments`], in constant time.
    pub fn instrument_count(&self) -> u32 {
        self.instruments.locates.count()
    }

    /// Defined instruments by id.
    pub fn instruments(&self) -> impl Iterator<Item = InstrumentView> + '_ {
        self.instruments_after(InstrumentId(0))
    }

    /// [`Self::instruments`] with an id above `after`.
    pub fn instruments_after(&self, after: InstrumentId) -> impl Iterator<Item = InstrumentView> + '_ {
        let locates = self.instruments.locates.by_id_after(after);
        locates.map(|locate| self.instrument_view(locate))
    }

    /// The id of the instrument that has this locate today.
    pub fn instrument_at(&self, locate: Locate) -> Option<InstrumentId> {
        let is_defined = self.instruments.is_defined(locate);
        is_defined.then(|| self.instruments.id(locate))
    }

    /// The id for the next listing: above every id that was ever used. `None` once 2^32-1 was used.
    pub fn next_instrument_id(&self) -> Option<InstrumentId> {
        let highest = self.instruments.locates.id_max();
        highest.0.checked_add(1).map(InstrumentId)
    }

    /// The highest id of a deleted instrument; 0 = none. The id of a new one must be above it.
    pub fn deleted_instrument_max(&self) -> InstrumentId {
        self.instruments.locates.deleted_max
    }

    /// The instruments with this symbol in any mix of upper and lower case, in no particular order.
    pub fn instruments_alike(&self, symbol: [u8; 8]) -> impl Iterator<Item = InstrumentView> + '_ {
        let locates = self.instruments.symbols.find_alike(symbol).map(Locate);
        locates.map(|locate| self.instrument_view(locate))
    }

    fn instrument_view(&self, id: Locate) -> InstrumentView {
        let instrument = self.instruments.get(id);
        let contract = self.instruments.phase(id).contract;
        InstrumentView {
            instrument: self.instruments.id(id),
            locate: id,
            symbol: instrument.symbol,
            name: self.directory.get(id).data.name,
            scale: self.directory.get(id).data.scale,
            tick_size: instrument.tick_size,
            price_min: instrument.grid().price_min(),
            price_ceiling: Price(instrument.grid().price(instrument.grid().tick_max())),
            lot_size: instrument.lot_size,
            retired: self.has_ended(id),
            expires_at: contract.expires_at,
            settlement_price: contract.settlement_price,
            state: instrument.state,
            allocation: instrument.allocation,
        }
    }

    /// `view` must be of the current state.
    pub fn order_limits(&self, view: &InstrumentView) -> OrderLimits {
        let defined = self.directory.get(view.locate).limits.highest_price();
        let price_max = Price(defined.min(self.price_max_at(view.locate).cast_signed()));
        OrderLimits {
            price_min: Price(view.price_min.map_or(view.tick_size.into(), i64::from)),
            price_max: view.price_ceiling.min(price_max),
            quantity_max: self.quantity_max_at(view.locate),
        }
    }

    /// Its tick table, by price. Below the first band the instrument's tick size applies.
    pub fn tick_bands(&self, id: InstrumentId) -> &[TickBand] {
        let id = self.instruments.locate(id);
        if self.instruments.is_defined(id) { self.ticks.get(id).bands() } else { &[] }
    }

    /// A defined instrument.
    pub fn instrument(&self, id: InstrumentId) -> Option<InstrumentView> {
        let id = self.instruments.locate(id);
        let defined = self.instruments.in_bounds(id) && self.instruments.get(id).is_defined();
        defined.then(|| self.instrument_view(id))
    }

    /// The symbol of a defined instrument.
    pub fn symbol(&self, id: InstrumentId) -> Option<[u8; 8]> {
        let id = self.instruments.locate(id);
        self.instruments.is_defined(id).then(|| self.instruments.get(id).symbol)
    }

    /// The scale, name, currencies and ISIN of a defined instrument.
    pub fn reference_data(&self, id: InstrumentId) -> Option<ReferenceData> {
        self.directory_entry(id).map(|entry| entry.data)
    }

    /// The reference data of a defined instrument, and the limits in its definition.
    pub fn directory_entry(&self, id: InstrumentId) -> Option<DirectoryEntry> {
        let id = self.instruments.locate(id);
        self.instruments.is_defined(id).then(|| *self.directory.get(id))
    }

    /// The instrument with this name, or with this text as its symbol.
    pub fn find_instrument_by_name(&self, name: &InstrumentName) -> Option<InstrumentId> {
        Some(self.instruments.id(self.holder_of(name)?))
    }

    /// The instrument of a symbol (padded right with spaces).
    pub fn find_instrument(&self, symbol: [u8; 8]) -> Option<InstrumentId> {
        Some(self.instruments.id(self.instruments.find(symbol)?))
    }

    /// The highest of a defined instrument's last trade price, reference price and best bid, if it has any of them.
    pub fn market_price(&self, id: InstrumentId) -> Option<Price> {
        let id = self.instruments.locate(id);
        let instrument = self.instruments.get(id);
        let phase = self.instruments.phase(id);
        let bid = instrument.book.best_of_all(Side::Buy);
        let bid = bid.map(|tick| instrument.grid().price(tick));
        let known = instrument.last_price.get().max(phase.reference_price.get());
        bid.max(known).map(Price)
    }

    /// Prices and volume of an instrument on this day.
    pub fn statistics(&self, id: InstrumentId) -> Option<Statistics> {
        let id = self.instruments.locate(id);
        let defined = self.instruments.is_defined(id);
        defined.then(|| self.instruments.get(id).statistics)
    }

    /// [`Self::statistics`], with the previous close that order rules read. The two differ on a reopened day.
    pub fn statistics_of_date(&self, id: InstrumentId) -> Option<Statistics> {
        let statistics = self.statistics(id)?;
        Some(Statistics { previous_close_price: self.close_before_day(self.instruments.locate(id)), ..statistics })
    }

    /// Collars and auction parameters in an instrument's definition.
    pub fn auction_parameters(&self, id: InstrumentId) -> Option<AuctionParameters> {
        let id = self.instruments.locate(id);
        let defined = self.instruments.is_defined(id);
        defined.then(|| self.instruments.phase(id).parameters)
    }

    /// Where a defined instrument's collars are now. `None` if it has none.
    pub fn collars(&self, id: InstrumentId) -> Option<CollarView> {
        let id = self.instruments.locate(id);
        if !self.instruments.is_defined(id) || !self.instruments.get(id).collared {
            return None;
        }
        let grid = self.instruments.get(id).grid();
        let phase = self.instruments.phase(id);
        let price = |tick: u32| Price(grid.price(tick.min(self.tick_max(id)).max(1)));
        let is_banded = self.is_banded(id);
        let edge = |side| if is_banded { Some(self.band(id)?.edge(side)) } else { self.collar_ticks(id, side)[0] };
        let [_, dynamic_centre] = self.collar_centres(id);
        // A large drift limit ends at the lowest and the highest valid price.
        let drift_range = self.current_drift(id).map(|drift| {
            let lowest = drift.anchor.saturating_sub(drift.max);
            let highest = drift.anchor.saturating_add(drift.max);
            (price(lowest), price(highest))
        });
        Some(CollarView {
            parameters: phase.parameters,
            reference_price: phase.reference_price.get().map(Price),
            static_band: edge(Side::Sell).map(price).zip(edge(Side::Buy).map(price)),
            dynamic_centre: if is_banded { None } else { dynamic_centre.map(Price) },
            drift_range,
            notional_min: is_banded.then(|| self.reference_notional_min(id)),
            halted_auction: phase.band.halted_auction(),
        })
    }

    /// How the reference price of a defined instrument begins and moves.
    pub fn reference_parameters(&self, id: InstrumentId) -> Option<ReferenceParameters> {
        let id = self.instruments.locate(id);
        self.instruments.is_defined(id).then(|| self.instruments.phase(id).band.parameters)
    }

    pub fn schedule(&self, id: InstrumentId) -> Option<Schedule> {
        let id = self.instruments.locate(id);
        let defined = self.instruments.is_defined(id);
        defined.then(|| self.instruments.phase(id).schedule)
    }

    /// The trading state of an instrument, and what an uncrossing would do now. Visits price levels.
    pub fn auction(&self, id: InstrumentId) -> Option<AuctionView> {
        let id = self.instruments.locate(id);
        if !self.instruments.is_defined(id) {
            return None;
        }
        let instrument = self.instruments.get(id);
        let phase = self.instruments.phase(id);
        let accumulates = instrument.state.accumulates();
        let outcome = accumulates.then(|| self.equilibrium(id, instrument.state));
        let outcome = outcome.flatten().map(|e| OutcomeView {
            price: Price(instrument.grid().price(e.tick)),
            quantity: e.quantity,
            imbalance: e.imbalance,
            imbalance_side: match e.surplus {
                None => imbalance::NONE,
                Some(Side::Buy) => imbalance::BUY,
                Some(Side::Sell) => imbalance::SELL,
            },
        });
        Some(AuctionView {
            state: instrument.state,
            call_ends: phase.call_ends,
            reference_price: phase.reference_price.get().map(Price),
            outcome,
        })
    }
}
