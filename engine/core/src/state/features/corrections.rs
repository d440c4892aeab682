//! What each correction changes: one predicate for each behaviour. `docs/reference/corrections.md` describes a venue
//! without them.
//!
//! Code that depends on a behaviour calls its predicate. Only code that handles a correction as a whole reads the
//! field: its activation and revert, the image, and the invariants.

use crate::state::features::values::Features;

/// The correction `reject_reasons`.
impl Features {
    /// Rejected has a distinct reason instead of `Other`.
    #[inline(always)]
    pub fn details_reject_reasons(&self) -> bool {
        self.reject_reasons
    }
}

/// The correction `market_status`.
impl Features {
    /// Market data shows cancel-only periods, and that the market is open after a roll.
    #[inline(always)]
    pub fn reports_market_status(&self) -> bool {
        self.market_status
    }
}

/// The correction `live_prices`.
impl Features {
    /// The tick size and `price_min` can change while an instrument has orders, and its last price can stay.
    #[inline(always)]
    pub fn changes_live_grids(&self) -> bool {
        self.live_prices
    }

    /// Reference data and the drop copy show settlement prices.
    #[inline(always)]
    pub fn publishes_settlements(&self) -> bool {
        self.live_prices
    }

    /// Breaking the last trade restores the price of the trade before it.
    #[inline(always)]
    pub fn restores_last_price(&self) -> bool {
        self.live_prices
    }
}

/// The correction `corrections_0_3`.
impl Features {
    /// Each transfer gets one outcome, which is stored and reported even if it is a refusal.
    #[inline(always)]
    pub fn has_final_transfers(&self) -> bool {
        self.corrections_0_3
    }

    /// A transfer can belong to a numbered series, as those of a wallet do.
    #[inline(always)]
    pub fn has_transfer_series(&self) -> bool {
        self.corrections_0_3
    }

    /// A manual transfer needs a second operator, if the venue requires two.
    #[inline(always)]
    pub fn confirms_manual_transfers(&self) -> bool {
        self.corrections_0_3
    }

    /// An account stores `TRANSFERS_KEPT_MAX` manual transfers instead of `TRANSFERS_KEPT`.
    #[inline(always)]
    pub fn stores_more_transfers(&self) -> bool {
        self.corrections_0_3
    }

    /// An operator can set the precision of an asset.
    #[inline(always)]
    pub fn has_asset_precisions(&self) -> bool {
        self.corrections_0_3
    }

    /// A funded instrument can have `quote_fee_max`, for fees in the quote currency.
    #[inline(always)]
    pub fn has_quote_fees(&self) -> bool {
        self.corrections_0_3
    }

    /// A funded instrument takes market buys, and the option CashOrderQty sets their budget.
    #[inline(always)]
    pub fn has_funded_market_buys(&self) -> bool {
        self.corrections_0_3
    }

    /// Queries of balances are rate-limited.
    #[inline(always)]
    pub fn limits_balance_queries(&self) -> bool {
        self.corrections_0_3
    }

    /// A client can request Session Terms.
    #[inline(always)]
    pub fn reports_session_terms(&self) -> bool {
        self.corrections_0_3
    }

    /// A reduction must pass the minimum notional and the order rules, and a new sell type the order rules.
    #[inline(always)]
    pub fn checks_changed_orders(&self) -> bool {
        self.corrections_0_3
    }

    /// A post-only order is cancelled if its new price would take it below the minimum notional.
    #[inline(always)]
    pub fn checks_repriced_notional(&self) -> bool {
        self.corrections_0_3
    }

    /// The former name of an instrument and the former code of a firm are reserved.
    #[inline(always)]
    pub fn reserves_former_names(&self) -> bool {
        self.corrections_0_3
    }

    /// `define firm` refuses a new code with a letter in lower case.
    #[inline(always)]
    pub fn refuses_lower_case_firm_codes(&self) -> bool {
        self.corrections_0_3
    }

    /// The scheduled times of a day allow for a daylight saving change within it.
    #[inline(always)]
    pub fn follows_clock_changes(&self) -> bool {
        self.corrections_0_3
    }

    /// A collar is at least one tick wide.
    #[inline(always)]
    pub fn widens_collars_to_one_tick(&self) -> bool {
        self.corrections_0_3
    }

    /// Both collars lie around a price that an operator sets, or the edge of a breach, until the next trade.
    #[inline(always)]
    pub fn recentres_collars(&self) -> bool {
        self.corrections_0_3
    }

    /// Without a reference price, the static collar lies around the last trade.
    #[inline(always)]
    pub fn centres_static_collar_on_last_trade(&self) -> bool {
        self.corrections_0_3
    }

    /// A static collar without a reference price takes that of the last trade. The price band ends this rule.
    #[inline(always)]
    pub fn adopts_last_price_as_reference(&self) -> bool {
        self.corrections_0_3 && !self.corrections_0_4
    }

    /// A volatility auction is extended if its price is far beyond the collar. The price band ends this rule.
    #[inline(always)]
    pub fn extends_volatility_auctions(&self) -> bool {
        self.corrections_0_3 && !self.corrections_0_4
    }

    /// A collared instrument rejects market orders during a volatility auction.
    #[inline(always)]
    pub fn rejects_market_orders_in_volatility_auctions(&self) -> bool {
        self.corrections_0_3
    }

    /// Reference data shows the collars.
    #[inline(always)]
    pub fn publishes_collars(&self) -> bool {
        self.corrections_0_3
    }

    /// Drop copy messages have their longer layouts, and balances follow a day roll.
    #[inline(always)]
    pub fn extends_drop_copy(&self) -> bool {
        self.corrections_0_3
    }
}

/// The correction `corrections_0_4`.
impl Features {
    /// A wallet's withdrawals are frozen while the firm or the venue is killed, or trading is suspended.
    #[inline(always)]
    pub fn freezes_withdrawals(&self) -> bool {
        self.corrections_0_4
    }

    /// An operator can cancel a transfer that waits for its confirmation.
    #[inline(always)]
    pub fn cancels_pending_transfers(&self) -> bool {
        self.corrections_0_4
    }

    /// Disabling a killed session, firm or venue leaves it killed.
    #[inline(always)]
    pub fn keeps_kill_until_enabled(&self) -> bool {
        self.corrections_0_4
    }

    /// A suspension and its halted instruments are a field of the state, not entries of the idempotency cache.
    #[inline(always)]
    pub fn stores_suspension(&self) -> bool {
        self.corrections_0_4
    }

    /// The state has the Raft term in which the timeline began.
    #[inline(always)]
    pub fn stores_timeline_term(&self) -> bool {
        self.corrections_0_4
    }

    /// A session can be a broker, which trades for any firm.
    #[inline(always)]
    pub fn has_brokers(&self) -> bool {
        self.corrections_0_4
    }

    /// A drop copy session can have the scope `funds`.
    #[inline(always)]
    pub fn has_funds_drop_copy(&self) -> bool {
        self.corrections_0_4
    }

    /// The venue has defaults for firms and sessions without a setting of their own.
    #[inline(always)]
    pub fn has_firm_defaults(&self) -> bool {
        self.corrections_0_4
    }

    /// An operator can raise the capacity `assets_max`.
    #[inline(always)]
    pub fn has_assets_max(&self) -> bool {
        self.corrections_0_4
    }

    /// Orders can have the options LongClOrdID, Scale and KeepPriority.
    #[inline(always)]
    pub fn has_client_options(&self) -> bool {
        self.corrections_0_4
    }

    /// An instrument's collars form one price band, which follows the book.
    #[inline(always)]
    pub fn has_price_bands(&self) -> bool {
        self.corrections_0_4
    }

    /// A change of an instrument's definition reprices its pegged orders.
    #[inline(always)]
    pub fn reprices_pegs_on_definition(&self) -> bool {
        self.corrections_0_4
    }

    /// Participants get time to log in and cancel after an outage.
    #[inline(always)]
    pub fn has_reconnect_periods(&self) -> bool {
        self.corrections_0_4
    }

    /// A large cancel takes effect at once, and its orders are removed in slices.
    #[inline(always)]
    pub fn has_pending_cancels(&self) -> bool {
        self.corrections_0_4
    }

    /// The slices of sweeps and restatements count towards the budget of their batch.
    #[inline(always)]
    pub fn charges_slices_to_batch(&self) -> bool {
        self.corrections_0_4
    }

    /// A slice fires a limited number of instruments' timers, and ends a limited number of grace periods.
    #[inline(always)]
    pub fn fires_timers_in_slices(&self) -> bool {
        self.corrections_0_4
    }

    /// A close removes its unfilled on-close orders in slices.
    #[inline(always)]
    pub fn cancels_on_close_orders_in_slices(&self) -> bool {
        self.corrections_0_4
    }

    /// A change of an order rule converts the instruments' state in slices. `named_rules` also turns this on.
    #[inline(always)]
    pub fn converts_rule_state_in_slices(&self) -> bool {
        self.corrections_0_4 || self.named_rules
    }

    /// A new order removes the expired orders at the front of the book only if it would trade.
    #[inline(always)]
    pub fn clears_expired_quotes_only_to_trade(&self) -> bool {
        self.corrections_0_4
    }

    /// A session gets no System Events before its first login.
    #[inline(always)]
    pub fn skips_idle_sessions(&self) -> bool {
        self.corrections_0_4
    }

    /// After a day is reopened, an order rule's `previous_close` is still the close of an earlier date.
    #[inline(always)]
    pub fn keeps_close_of_earlier_date(&self) -> bool {
        self.corrections_0_4
    }
}

/// The correction `corrections_0_5`.
impl Features {
    /// When an order is reduced, its open quantity must meet the minimum notional, and not only its total.
    #[inline(always)]
    pub fn checks_open_notional(&self) -> bool {
        self.corrections_0_5
    }

    /// The slices of an iceberg order must meet the minimum notional.
    #[inline(always)]
    pub fn checks_slice_notional(&self) -> bool {
        self.corrections_0_5
    }

    /// For the minimum notional, a pegged order or a stop without a limit is valued near the market price.
    #[inline(always)]
    pub fn values_floating_orders_at_market(&self) -> bool {
        self.corrections_0_5
    }

    /// Self-trade prevention by decrement reduces an iceberg order at once, and not slice by slice.
    #[inline(always)]
    pub fn decrements_whole_orders(&self) -> bool {
        self.corrections_0_5
    }

    /// The scan for a minimum quantity visits each order once.
    #[inline(always)]
    pub fn scans_orders_once(&self) -> bool {
        self.corrections_0_5
    }

    /// The last tenth of the shared tables is kept for orders within the price band.
    #[inline(always)]
    pub fn reserves_room_for_band(&self) -> bool {
        self.corrections_0_5
    }

    /// Live orders do not count towards the limit of the search for the depth that moves the price band.
    #[inline(always)]
    pub fn reads_all_live_depth(&self) -> bool {
        self.corrections_0_5
    }

    /// An opening or closing auction needs an operator to trade beyond the drift limit and the price band.
    #[inline(always)]
    pub fn limits_auction_prices(&self) -> bool {
        self.corrections_0_5
    }

    /// A ledger that does not add up freezes withdrawals, and suspends trading.
    #[inline(always)]
    pub fn stops_on_ledger_mismatch(&self) -> bool {
        self.corrections_0_5
    }

    /// An operator can book the difference of a ledger that does not add up.
    #[inline(always)]
    pub fn books_differences(&self) -> bool {
        self.corrections_0_5
    }

    /// An Account Query can list the sessions of its firm, which a read-only API key needs.
    #[inline(always)]
    pub fn lists_firm_sessions(&self) -> bool {
        self.corrections_0_5
    }
}
