//! The feature `funds`: funded instruments, the check of an order's cost, and the reports of fees and
//! balances (`docs/reference/funds.md`). The amounts are in `state/risk/funds`.

use crate::matching::definition::staging::Pending;
use crate::matching::reports::attribution::counterparty_for;
use crate::matching::reports::outbox::Outbox;
use crate::matching::request::options::Options;
use crate::matching::risk::limits::IncomingOrder;
use crate::state::definition::firm::Firms;
use crate::state::machine::StateMachine;
use crate::state::orders::order::Detail;
use crate::state::risk::OrderRisk;
use crate::state::risk::funds::is_fundable;
use crate::state::sessions::session::Sessions;
use lockstep_record::command::ArchivedDefineInstrument;
use lockstep_record::event::{Balance, Event, EventSink, Executed, ExecutedWithFee, Refusal, RejectReason, Settlement};
use lockstep_record::{Amount, Currency, Funding, Locate, PartTag, Record, ReferenceData, SessionId, Side};

impl StateMachine {
    /// Returns the funding in an instrument's definition, whose other parts have been checked.
    pub(crate) fn check_funding(
        &self,
        record: &Record<'_>,
        body: &ArchivedDefineInstrument,
        data: &ReferenceData,
        pending: &Pending,
    ) -> Result<Option<Funding>, Refusal> {
        let ledger = &self.risk.ledger;
        let id = self.locate(body.instrument.to_native());
        let is_defined = self.instruments.is_defined(id);
        let is_funded = is_defined && ledger.is_funded(id);
        // With the policy `Ignore`, the part reaches this rule even without the feature.
        let part = match record.parts().find(PartTag::FUNDING) {
            Some(part) if self.features.funds => part,
            _ if is_funded && self.directory.is_used(id) => return Err(Refusal::FundingFixed),
            _ => return Ok(None),
        };
        let quote_fee_max = match record.parts().find(PartTag::QUOTE_FEE_MAX) {
            Some(part) if self.features.has_quote_fees() => part.u32().ok_or(Refusal::Value)?,
            _ => 0,
        };
        let funding = part.alpha().and_then(|fees| Funding::from_bytes(fees, quote_fee_max)).ok_or(Refusal::Value)?;
        let has = |tag| record.parts().find(tag).is_some();
        if !is_fundable(data, &funding) || has(PartTag::PRICE_MIN) || has(PartTag::EXPIRES_AT) {
            return Err(Refusal::FundingInvalid);
        }
        if is_defined && !is_funded && self.has_orders(id) {
            return Err(Refusal::LiveOrders);
        }
        let changes_quote_fee = is_funded && ledger.funding(id).is_some_and(|now| now.quote_fee_max != quote_fee_max);
        if changes_quote_fee && self.has_orders(id) {
            return Err(Refusal::QuoteFeeFixed);
        }
        let staged = &pending.units.new_assets;
        let added = self.new_assets(data).filter(|code| !staged.contains(code)).count();
        if self.asset_count() + staged.len() + added > pending.risk_bounds.assets_max as usize {
            return Err(Refusal::AssetCapacity);
        }
        Ok(Some(funding))
    }

    /// The currencies of an instrument that are not assets yet.
    pub(crate) fn new_assets(&self, data: &ReferenceData) -> impl Iterator<Item = Currency> {
        [data.base_currency, data.quote_currency].into_iter().filter(|code| !self.risk.ledger.has_asset(*code))
    }

    /// Stores the funding of an instrument that has its directory entry.
    pub(crate) fn set_funding<S: EventSink>(&mut self, id: Locate, funding: Option<Funding>, out: &mut Outbox<'_, S>) {
        let data = &self.directory.get(id).data;
        self.risk.ledger.set_funding(id, self.instruments.id(id), data, funding, &mut || out.sink.progress());
        if funding.is_some() {
            self.ensure_tracking(&mut || out.sink.progress());
        }
    }

    /// Checks that the firm can pay for an order in a funded instrument, which may replace the one at `replaced`.
    #[inline(never)]
    pub(crate) fn check_funds(
        &self,
        incoming: &IncomingOrder,
        is_market: bool,
        options: &Options,
        replaced: Option<u32>,
    ) -> Result<(), RejectReason> {
        let IncomingOrder { session, firm, instrument, side, price, open, .. } = *incoming;
        if is_market && side == Side::Buy {
            return self.check_market_buy(incoming, options, replaced.is_some());
        }
        let replaced = replaced.map(|slot| (self.order_risk(slot), self.open_of(slot)));
        let is_covered = self.risk.ledger.covers(&OrderRisk { session, firm, instrument, side, price }, open, replaced);
        if is_covered { Ok(()) } else { Err(RejectReason::InsufficientFunds) }
    }

    /// Removes the state that needs the feature `funds`, after its revert, so that an earlier release can load the
    /// image. A revert is possible only while there is no asset, so no other refusal of the feature can be stored.
    pub(crate) fn remove_funds_state(&mut self) {
        self.risk.ledger.transfers.precisions.clear();
        // Staged records may set a precision.
        if self.features.has_asset_precisions() {
            self.discard_staged();
        }
        for refusal in self.command_results.refusals_mut() {
            if matches!(refusal, Refusal::FundingInvalid | Refusal::AssetCapacity | Refusal::AssetUnknown) {
                *refusal = Refusal::Unspecified;
            }
        }
    }

    /// Returns whether a buyer of this instrument pays its fee in the quote currency.
    pub(crate) fn has_quote_fees(&self, id: Locate) -> bool {
        self.risk.ledger.funding(id).is_some_and(|funding| funding.quote_fee_max != 0)
    }

    /// Sends the balances of the firm with this code, if the session may trade for it. A blank code means its own.
    /// Returns their number.
    pub(crate) fn report_balances<S: EventSink>(
        &mut self,
        session: SessionId,
        code: [u8; 4],
        out: &mut Outbox<'_, S>,
    ) -> usize {
        let Some(id) = self.named_firm(session, code) else {
            return 0;
        };
        let mut count = 0;
        let firm = self.firms.code(id);
        for (asset, balance) in self.risk.ledger.balances_of(id) {
            let balance = Balance { firm, asset, total: Amount(balance.total), held: Amount(balance.held) };
            out.deliver(&mut self.sessions, session, Event::Balance(&balance));
            count += 1;
        }
        count
    }
}

/// Reports one side of a settled trade. `other` is the order on the other side.
#[inline(never)]
pub(crate) fn deliver_with_fee<S: EventSink>(
    sessions: &mut Sessions,
    firms: &Firms,
    (session, side): (SessionId, Side),
    executed: &Executed,
    other: &Detail,
    settlement: &Settlement,
    out: &mut Outbox<'_, S>,
) {
    let (fee, asset) = settlement.fee_of(side);
    let counterparty = counterparty_for(sessions, firms, session, other);
    let executed = ExecutedWithFee { executed: *executed, counterparty, fee, asset };
    out.deliver(sessions, session, Event::ExecutedWithFee(&executed));
}
