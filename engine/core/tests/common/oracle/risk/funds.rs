//! The oracle's ledger: a map of balances, and a list of transfers.
//!
//! It stores no holds. Each check sums them over the live orders, so it cannot miss a release.

use crate::oracle::*;

type Parts = [(u16, Policy, Vec<u8>)];

fn refuse(is_bad: bool, refusal: Refusal) -> Result<(), Refusal> {
    if is_bad { Err(refusal) } else { Ok(()) }
}

#[derive(Clone, Copy)]
pub(crate) struct Funded {
    base: Currency,
    quote: Currency,
    /// The amounts of one unit of a quantity, and of one unit of price times quantity.
    base_unit: i128,
    quote_unit: i128,
    maker_fee: i128,
    taker_fee: i128,
    quote_fee_max: i128,
}

#[derive(Default)]
pub(crate) struct Ledger {
    funded: BTreeMap<u32, Funded>,
    /// The assets of all instruments that were ever funded.
    assets: BTreeSet<Currency>,
    pub assets_raised_by: usize,
    /// By account and asset. Only an injected fault makes one negative.
    totals: BTreeMap<(u32, Currency), i128>,
    /// Every manual transfer that has used its id, with its refusal.
    transfers: Vec<(TransferTerms, Option<Refusal>)>,
    /// The oracle applies this rule only to transfers, so a stream that turns it on must change no feature afterwards.
    pub needs_two_operators: bool,
    /// The transfers that await a second operator, by account and id, with the first one's identity.
    unconfirmed: BTreeMap<(u32, u64), (TransferTerms, Vec<u8>)>,
    /// The series of each transfer that has used a number.
    numbered: Vec<u8>,
    precisions: BTreeMap<Currency, u8>,
    unreported: Vec<Transferred>,
    /// The latest trade in a funded instrument, whose executions report its fees.
    settled: Option<Settlement>,
}

impl Ledger {
    pub fn assets_max(&self) -> usize {
        256 + self.assets_raised_by
    }

    pub fn is_funded(&self, instrument: u32) -> bool {
        self.funded.contains_key(&instrument)
    }

    /// Whether a feature can no longer be reverted because of the ledger.
    pub fn needs(&self, feature: &Feature) -> bool {
        feature.name == "funds" && !self.assets.is_empty()
            || feature.name == "corrections_0_4" && self.assets_raised_by != 0
            || feature.name == "corrections_0_3" && self.funded.values().any(|it| it.quote_fee_max != 0)
            || feature.name == "corrections_0_3" && !self.numbered.is_empty()
    }

    /// Follows the revert of a feature.
    pub fn reverted(&mut self, feature: &Feature) {
        if matches!(feature.name, "funds" | "corrections_0_3") {
            self.precisions.clear();
        }
        if feature.name == "corrections_0_3" {
            self.unreported.clear();
            for entry in self.transfers.iter_mut().filter(|(terms, refusal)| refusal.is_some() || terms.payee.is_some())
            {
                let asset = *self.assets.first().unwrap();
                *entry = (TransferTerms { asset, amount: Amount(u128::MAX), payee: None, ..entry.0 }, None);
            }
        }
    }

    pub fn define(&mut self, instrument: u32, funded: Option<Funded>) {
        self.funded.remove(&instrument);
        if let Some(funded) = funded {
            self.funded.insert(instrument, funded);
            self.assets.extend([funded.base, funded.quote]);
        }
    }

    /// The fee of a side in a match, if it was settled.
    pub fn fee(&self, number: MatchNumber, buy: bool) -> Option<(Amount, Currency)> {
        let settled = self.settled.filter(|settled| settled.match_number == number)?;
        let received = if buy { settled.base } else { settled.quote };
        Some(settled.quote_fee.filter(|_| buy).map_or((received.fee, received.asset), |fee| (fee, settled.quote.asset)))
    }

    /// The asset and the amount that an aggressor would pay for a quantity, with its fee.
    pub fn taking_cost(&self, instrument: u32, price: i64, quantity: u32) -> (Currency, i128) {
        let funded = self.funded[&instrument];
        let amount = i128::from(price) * i128::from(quantity) * funded.quote_unit;
        let rate = if funded.quote_fee_max == 0 { 0 } else { funded.taker_fee };
        (funded.quote, amount + amount * rate / 1_000_000)
    }

    fn total(&self, firm: u32, asset: Currency) -> i128 {
        self.totals.get(&(firm, asset)).copied().unwrap_or(0)
    }

    /// Returns the new balance.
    fn add(&mut self, firm: u32, asset: Currency, change: i128) -> Amount {
        let total = self.totals.entry((firm, asset)).or_default();
        *total += change;
        Amount(total.cast_unsigned())
    }
}

impl Oracle {
    /// The funding that a definition gives to an instrument, or why it is refused.
    pub(crate) fn funding_of(&self, id: u32, parts: &Parts) -> Result<Option<Funded>, Refusal> {
        let part = |tag: u16| parts.iter().find(|part| part.0 == tag).map(|part| &part.2[..]);
        let Some(fees) = part(420) else {
            let is_fixed = self.ledger.is_funded(id) && self.instruments[&id].is_used;
            return if is_fixed { Err(Refusal::FundingFixed) } else { Ok(None) };
        };
        let fees = u64::from_le_bytes(fees.try_into().map_err(|_| Refusal::Value)?);
        let maker_fee = i128::from(fees as u32);
        let taker_fee = i128::from(fees >> 32);
        let quote_fee_max = part(421).filter(|_| self.has_feature("corrections_0_3")).unwrap_or(&[0; 4]);
        let quote_fee_max = i128::from(u32::from_le_bytes(quote_fee_max.try_into().map_err(|_| Refusal::Value)?));
        let highest = maker_fee.max(taker_fee);
        if highest.max(quote_fee_max) > 100_000 || (1..highest).contains(&quote_fee_max) {
            return Err(Refusal::Value);
        }
        let currency = |tag| part(tag).and_then(Currency::new).ok_or(Refusal::FundingInvalid);
        let base = currency(337)?;
        let quote = currency(338)?;
        let scale = part(335).unwrap_or(&[4, 0]);
        let base_digits = 18 + i32::from(scale[1] as i8);
        let quote_digits = base_digits - i32::from(scale[0]);
        let has_part = |tag: PartTag| part(tag.0).is_some();
        let digits_min = if quote_fee_max == 0 { 0 } else { 6 };
        if base == quote || quote_digits < digits_min || has_part(PartTag::PRICE_MIN) || has_part(PartTag::EXPIRES_AT) {
            return Err(Refusal::FundingInvalid);
        }
        let holds_change = self.ledger.funded.get(&id).is_none_or(|now| now.quote_fee_max != quote_fee_max);
        if holds_change && self.orders.iter().any(|order| order.terms.instrument == id) {
            return Err(Refusal::LiveOrders);
        }
        let assets = self.ledger.assets.union(&[base, quote].into()).count();
        refuse(assets > self.ledger.assets_max(), Refusal::AssetCapacity)?;
        let [base_unit, quote_unit] = [base_digits, quote_digits].map(|digits| 10i128.pow(digits.cast_unsigned()));
        Ok(Some(Funded { base, quote, base_unit, quote_unit, maker_fee, taker_fee, quote_fee_max }))
    }

    /// The most that an order can pay for a quantity, if its instrument is funded.
    fn cost(&self, terms: &Terms, quantity: u32) -> Option<(Currency, i128)> {
        let funded = self.ledger.funded.get(&terms.instrument)?;
        Some(if is_buy(terms.side) {
            let amount = i128::from(terms.price) * i128::from(quantity) * funded.quote_unit;
            let rate = if self.fault == Fault::OnlyTakerFeeHeld {
                funded.taker_fee.min(funded.quote_fee_max)
            } else {
                funded.quote_fee_max
            };
            (funded.quote, amount + amount / 1_000_000 * rate)
        } else {
            (funded.base, i128::from(quantity) * funded.base_unit)
        })
    }

    fn held(&self, firm: u32, asset: Currency, without: Option<usize>) -> i128 {
        let quantity = |order: &Order| match self.fault {
            Fault::ReserveNotHeld if !order.waits() => order.shown(),
            Fault::StopNotHeld if order.stop.is_some() => 0,
            _ => order.open,
        };
        let own = self.orders.iter().enumerate().filter(|(at, order)| order.firm == firm && Some(*at) != without);
        let holds = own.filter_map(|(_, order)| self.cost(&order.terms, quantity(order)));
        holds.filter(|hold| hold.0 == asset).map(|hold| hold.1).sum()
    }

    /// What a firm's live orders leave of its balance.
    pub fn available_funds(&self, firm: u32, asset: Currency) -> i128 {
        self.ledger.total(firm, asset) - self.held(firm, asset, None)
    }

    /// `without` is the order that this one replaces.
    pub(crate) fn check_funds(
        &self,
        firm: u32,
        terms: &Terms,
        options: &Read,
        without: Option<usize>,
    ) -> Result<(), RejectReason> {
        let executed = without.map_or(0, |at| self.orders[at].executed);
        let Some((asset, cost)) = self.cost(terms, terms.quantity - executed) else {
            return Ok(());
        };
        if is_buy(terms.side) && terms.price >= MARKET {
            return self.check_market_buy(firm, terms, options, without.is_some());
        }
        let held = self.held(firm, asset, without.filter(|_| self.fault != Fault::ReplaceHoldsTwice));
        if held + cost > self.ledger.total(firm, asset) { Err(RejectReason::InsufficientFunds) } else { Ok(()) }
    }

    /// Settles the latest match. An auction has no taker.
    pub(crate) fn settle_trade(&mut self, maker: &Order, other: &Order, price: i64, quantity: u32, is_auction: bool) {
        let instrument = maker.terms.instrument;
        let Some(funded) = self.ledger.funded.get(&instrument).copied() else {
            return;
        };
        let takes = !is_auction || self.fault == Fault::TakerFeeInAuction;
        let sides =
            [(maker.firm, funded.maker_fee), (other.firm, if takes { funded.taker_fee } else { funded.maker_fee })];
        let [buyer, seller] = if is_buy(maker.terms.side) { sides } else { [sides[1], sides[0]] };
        let round_up = if self.fault == Fault::FeeRoundedDown { 0 } else { 999_999 };
        let mut pay = |asset, amount: i128, payer, (payee, rate): (u32, i128)| {
            let fee = (amount * rate + round_up) / 1_000_000;
            Payment {
                asset,
                payer: FirmId(payer),
                payee: FirmId(payee),
                amount: Amount(amount.cast_unsigned()),
                fee: Amount(fee.cast_unsigned()),
                payer_total: self.ledger.add(payer, asset, -amount),
                payee_total: self.ledger.add(payee, asset, amount - fee),
                fees_total: self.ledger.add(0, asset, fee),
            }
        };
        let is_in_quote = funded.quote_fee_max != 0;
        let base_rate = if is_in_quote { 0 } else { buyer.1 };
        let notional = i128::from(price) * i128::from(quantity) * funded.quote_unit;
        let base = pay(funded.base, i128::from(quantity) * funded.base_unit, seller.0, (buyer.0, base_rate));
        let quote = pay(funded.quote, notional, buyer.0, seller);
        let on_top = if is_in_quote { (notional * buyer.1 + 999_999) / 1_000_000 } else { 0 };
        self.ledger.add(buyer.0, funded.quote, -on_top);
        self.ledger.add(0, funded.quote, on_top);
        self.spend(notional, on_top);
        let quote_fee = is_in_quote.then_some(Amount(on_top.cast_unsigned()));
        let settled = Settlement {
            instrument: InstrumentId(instrument),
            match_number: MatchNumber(self.matches),
            base,
            quote,
            quote_fee,
        };
        self.ledger.settled = Some(settled);
        self.output.push(Output::Control(Control::TradeSettled(settled)));
    }

    pub fn check_transfer(&self, terms: &TransferTerms) -> Result<(), Refusal> {
        self.check_transfer_id(terms).and_then(|()| self.check_transfer_terms(terms))
    }

    pub fn last_transfer(&self, series: u8) -> u64 {
        self.ledger.numbered.iter().filter(|it| **it == series).count() as u64
    }

    fn is_account(&self, firm: FirmId) -> bool {
        firm.0 == 0 || self.firms.contains_key(&firm.0)
    }

    fn check_transfer_id(&self, terms: &TransferTerms) -> Result<(), Refusal> {
        if terms.series != 0 {
            refuse(terms.id <= self.last_transfer(terms.series), Refusal::TransferDecided)?;
            return refuse(terms.id > self.last_transfer(terms.series) + 1, Refusal::TransferGap);
        }
        refuse(!self.is_account(terms.firm), Refusal::Undefined)?;
        if let Some((waiting, _)) = self.ledger.unconfirmed.get(&(terms.firm.0, terms.id)) {
            return refuse(waiting != terms, Refusal::TransferConflict);
        }
        let earlier = || self.ledger.transfers.iter().filter(|(earlier, _)| earlier.firm == terms.firm);
        refuse(earlier().filter(|(earlier, _)| earlier.id > terms.id).count() >= 64, Refusal::TransferIdOld)?;
        match earlier().find(|(earlier, _)| earlier.id == terms.id) {
            Some((same, None)) if same == terms => {
                refuse(self.fault != Fault::TransferPaysTwice, Refusal::TransferRepeated)
            }
            Some((same, Some(why))) if same == terms => refuse(self.fault != Fault::RefusalLeavesIdFree, *why),
            other => refuse(other.is_some(), Refusal::TransferConflict),
        }
    }

    fn check_transfer_terms(&self, terms: &TransferTerms) -> Result<(), Refusal> {
        let firm = terms.firm.0;
        let asset = terms.asset;
        refuse(terms.amount.0 == 0, Refusal::TransferVoid)?;
        refuse(
            ![terms.firm].into_iter().chain(terms.payee).all(|it| self.is_account(it)),
            Refusal::TransferFirmUnknown,
        )?;
        let takes_money = terms.series != 0 && terms.direction == Direction::Withdrawal;
        refuse(self.has_bands() && takes_money && self.is_killed(firm), Refusal::TransferFrozen)?;
        refuse(!self.ledger.assets.contains(&asset), Refusal::AssetUnknown)?;
        let decimals = terms.amount.to_string().split_once('.').map_or(0, |(_, fraction)| fraction.len());
        let is_finer = self.ledger.precisions.get(&asset).is_some_and(|most| decimals > usize::from(*most));
        refuse(is_finer && terms.payee.is_none(), Refusal::TransferTooPrecise)?;
        let exceeds = |limit: i128| terms.amount.0 > limit.max(0).cast_unsigned();
        let supply: i128 = self.ledger.totals.iter().filter(|(key, _)| key.1 == asset).map(|(_, total)| total).sum();
        match terms.direction {
            Direction::Deposit => refuse(exceeds(10i128.pow(38) - 1 - supply), Refusal::SupplyExceeded),
            Direction::Withdrawal if self.fault == Fault::HeldFundsWithdrawn => {
                refuse(exceeds(self.ledger.total(firm, asset)), Refusal::InsufficientFunds)
            }
            Direction::Withdrawal => refuse(exceeds(self.available_funds(firm, asset)), Refusal::InsufficientFunds),
            Direction::BookedDebit | Direction::BookedCredit => unreachable!("the oracle's ledger always adds up"),
        }
    }

    pub(crate) fn transfer(&mut self, body: &Transfer, parts: &Parts) {
        let part = |tag: PartTag| parts.iter().find(|part| part.0 == tag.0).map(|part| &part.2[..]);
        let series = part(PartTag::TRANSFER_SERIES).map_or(0, |value| value[0]);
        let payee = part(PartTag::TRANSFER_PAYEE).map(|value| FirmId(u32::from_le_bytes(value.try_into().unwrap())));
        let is_corrected = self.feature("corrections_0_3") == 1;
        let amount = Amount(u128::from_le_bytes(body.amount));
        let is_invalid = series > 16 || (series == 0 && amount.0 == 0) || payee == Some(FirmId(body.firm));
        if is_invalid || (!is_corrected && (series != 0 || payee.is_some())) {
            return;
        }
        let plain = TransferTerms::read(&Transfer { amount: [1; 16], ..*body }, lockstep_record::Parts::NONE);
        let terms = plain.map(|plain| TransferTerms { series, payee, amount, ..plain });
        let Some(terms) = terms.filter(|terms| self.check_transfer_id(terms).is_ok()) else {
            return;
        };
        let refusal = self.check_transfer_terms(&terms).err();
        if series == 0 && is_corrected && self.ledger.needs_two_operators {
            let key = (terms.firm.0, terms.id);
            let sender = part(PartTag::OPERATOR).unwrap_or_default().to_vec();
            let (_, first) = self.ledger.unconfirmed.entry(key).or_insert((terms, sender.clone()));
            if refusal.is_none() && *first == sender {
                return;
            }
            self.ledger.unconfirmed.remove(&key);
        }
        let is_final = is_corrected && !self.ledger.assets.is_empty();
        let mut outcome = Transferred { terms, refusal, total: Amount::ZERO, payee_total: Amount::ZERO };
        if refusal.is_none() {
            let sign = if terms.direction == Direction::Deposit { 1 } else { -1 };
            outcome.total = self.ledger.add(terms.firm.0, terms.asset, sign * amount.0.cast_signed());
            if let Some(payee) = payee {
                outcome.payee_total = self.ledger.add(payee.0, terms.asset, amount.0.cast_signed());
            }
        } else if !is_final {
            return;
        }
        if series == 0 {
            self.ledger.transfers.push((terms, refusal));
        } else {
            self.ledger.numbered.push(series);
        }
        if is_final && !self.day_open {
            self.ledger.unreported.push(outcome);
        }
        self.output.push(Output::Control(Control::Transferred(outcome)));
    }

    pub(crate) fn cancel_transfer(&mut self, body: &CancelTransfer) {
        if !self.has_feature("corrections_0_4") {
            return;
        }
        let Some((terms, _)) = self.ledger.unconfirmed.remove(&(body.firm, body.id)) else {
            return;
        };
        let outcome = Transferred::refused(terms, Refusal::TransferCanceled);
        if self.fault != Fault::CancelLeavesIdFree {
            self.ledger.transfers.push((terms, outcome.refusal));
        }
        if !self.day_open {
            self.ledger.unreported.push(outcome);
        }
        self.output.push(Output::Control(Control::Transferred(outcome)));
    }

    pub fn unconfirmed_transfers(&self) -> Vec<TransferTerms> {
        self.ledger.unconfirmed.values().map(|(terms, _)| *terms).collect()
    }

    pub(crate) fn report_transfers(&mut self) {
        let outcomes = self.ledger.unreported.drain(..);
        self.output.extend(outcomes.map(|outcome| Output::Control(Control::TransferReported(outcome))));
    }

    pub(crate) fn set_precision(&mut self, body: &SetPrecision) {
        if self.feature("corrections_0_3") == 1 && self.feature("funds") == 1 && body.decimals <= 18 {
            self.ledger.precisions.insert(Currency::from_padded(body.asset).unwrap(), body.decimals);
        }
    }

    /// The manual transfers that have used their ids, oldest first.
    pub fn transfers(&self) -> &[(TransferTerms, Option<Refusal>)] {
        &self.ledger.transfers
    }

    /// Account, asset, total and held amount of each balance that is not 0.
    pub fn balances(&self) -> Vec<(u32, Currency, Amount, Amount)> {
        let amount = |units: i128| Amount(units.cast_unsigned());
        let totals = self.ledger.totals.iter().filter(|(_, total)| **total != 0);
        totals
            .map(|(&(firm, asset), total)| (firm, asset, amount(*total), amount(self.held(firm, asset, None))))
            .collect()
    }

    pub(crate) fn report_balances(&mut self, session: u32, options: &Read) {
        let named = self.firm_named(session, options.values.get(&2).map_or(&b"    "[..], |code| code));
        if self.feature("corrections_0_3") == 1 && !self.is_broker(session) {
            let charged = self.balances().into_iter().filter(|balance| Some(balance.0) == named).skip(2).count();
            let paid_at = self.balances_paid_at.entry(session).or_default();
            *paid_at = self.now.max(*paid_at) + 1_000_000 * charged as u64;
        }
        for (firm, asset, total, held) in self.balances() {
            if Some(firm) == named {
                self.emit(session, Message::Balance(Balance { firm: self.firms[&firm], asset, total, held }));
            }
        }
    }
}
