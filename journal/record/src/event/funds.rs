//! What the state machine reports about balances. Every change of a balance is in a [`Settlement`] or a
//! [`Transferred`].

use super::{Executed, Refusal};
use crate::{Amount, Currency, Direction, FirmId, InstrumentId, MatchNumber, Side, TransferTerms};

/// One side of a trade in a funded instrument.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ExecutedWithFee {
    /// The fields of every execution.
    pub executed: Executed,
    /// As in [`ExecutedWith`](super::ExecutedWith); `None` if the session's protocol level has no counterparty.
    pub counterparty: Option<[u8; 4]>,
    /// What the order's firm paid to the venue. It may be 0.
    pub fee: Amount,
    /// The quote currency, except for a buy in an instrument without `quote_fee_max`.
    pub asset: Currency,
}

/// A firm's balance of one asset. Sent at the client's request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Balance {
    /// The firm code, padded right with spaces.
    pub firm: [u8; 4],
    /// What the amounts count.
    pub asset: Currency,
    /// Including `held`.
    pub total: Amount,
    /// What the firm's live orders could cost.
    pub held: Amount,
}

/// The payments of a trade in a funded instrument.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Settlement {
    /// The funded instrument.
    pub instrument: InstrumentId,
    /// The trade's id.
    pub match_number: MatchNumber,
    /// The quantity, from the seller to the buyer.
    pub base: Payment,
    /// Price times quantity, from the buyer to the seller.
    pub quote: Payment,
    /// The buyer's fee if the instrument takes it in the quote currency. It is paid last, so the totals of `quote` are
    /// those before it.
    pub quote_fee: Option<Amount>,
}

/// One asset's half of a [`Settlement`]. The payer is debited first, which shows in the totals if it is also the payee.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Payment {
    /// What the amounts count.
    pub asset: Currency,
    /// The firm that pays `amount`.
    pub payer: FirmId,
    /// The firm that receives `amount` less `fee`.
    pub payee: FirmId,
    /// Before the fee.
    pub amount: Amount,
    /// The part of `amount` that goes to [`FirmId::FEES`].
    pub fee: Amount,
    /// The payer's balance after its debit.
    pub payer_total: Amount,
    /// The payee's balance afterwards.
    pub payee_total: Amount,
    /// The fee account's balance afterwards.
    pub fees_total: Amount,
}

/// The outcome of a transfer. Only the feature `corrections_0_3` reports a refusal.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Transferred {
    /// As in the record.
    pub terms: TransferTerms,
    /// `None` if it was applied.
    pub refusal: Option<Refusal>,
    /// The account's balance afterwards; 0 after a refusal.
    pub total: Amount,
    /// The payee's balance afterwards; 0 without a payee, or after a refusal.
    pub payee_total: Amount,
}

/// One change of one balance: a row of a ledger.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Posting {
    /// The account: a firm, or [`FirmId::FEES`].
    pub firm: FirmId,
    /// What the amounts count.
    pub asset: Currency,
    /// The cause of the change.
    pub kind: PostingKind,
    /// In the units of [`Amount`]; negative for a debit, and never 0.
    pub change: i128,
    /// The balance after this posting.
    pub total: Amount,
}

/// The cause of a [`Posting`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum PostingKind {
    /// A transfer into the venue.
    Deposit,
    /// A transfer out of the venue.
    Withdrawal,
    /// One side of a transfer between two accounts.
    Transfer,
    /// What a side of a trade paid or received, before the fee.
    Trade,
    /// A fee that a firm paid, or that the fee account received.
    Fee,
    /// An operator has booked a difference between the balances and the supply.
    Booking,
}

impl Settlement {
    /// The postings in the order in which they took effect. For each asset they add up to 0.
    pub fn postings(&self) -> impl Iterator<Item = Posting> + use<> {
        let payments = [self.base, self.quote].into_iter().flat_map(Payment::postings);
        let quote_fee = self.quote_fee.map(|fee| self.quote.payer_fee_postings(fee));
        payments.chain(quote_fee.into_iter().flatten()).filter(|posting| posting.change != 0)
    }

    /// The fee that a side paid, and its asset.
    #[inline]
    pub fn fee_of(&self, side: Side) -> (Amount, Currency) {
        match (side, self.quote_fee) {
            (Side::Buy, Some(fee)) => (fee, self.quote.asset),
            (Side::Buy, None) => (self.base.fee, self.base.asset),
            (Side::Sell, _) => (self.quote.fee, self.quote.asset),
        }
    }
}

impl Payment {
    fn postings(self) -> [Posting; 4] {
        let amount = self.amount.0.cast_signed();
        let fee = self.fee.0.cast_signed();
        let posting = |firm, kind, change, total| Posting { firm, asset: self.asset, kind, change, total };
        [
            posting(self.payer, PostingKind::Trade, -amount, self.payer_total),
            posting(self.payee, PostingKind::Trade, amount, Amount(self.payee_total.0 + self.fee.0)),
            posting(self.payee, PostingKind::Fee, -fee, self.payee_total),
            posting(FirmId::FEES, PostingKind::Fee, fee, self.fees_total),
        ]
    }

    /// The postings of a fee that the payer pays after this payment.
    fn payer_fee_postings(self, Amount(fee): Amount) -> [Posting; 2] {
        let posting = |firm, change, total| Posting { firm, asset: self.asset, kind: PostingKind::Fee, change, total };
        let before = if self.payer == self.payee { self.payee_total } else { self.payer_total };
        [
            posting(self.payer, -fee.cast_signed(), Amount(before.0 - fee)),
            posting(FirmId::FEES, fee.cast_signed(), Amount(self.fees_total.0 + fee)),
        ]
    }
}

impl Transferred {
    /// A transfer that has used its id, and moved nothing.
    pub const fn refused(terms: TransferTerms, why: Refusal) -> Self {
        Self { terms, refusal: Some(why), total: Amount::ZERO, payee_total: Amount::ZERO }
    }

    /// The transfer as rows of a ledger, the payee's last. A refusal has none.
    pub fn postings(&self) -> impl Iterator<Item = Posting> + use<> {
        let TransferTerms { firm, asset, direction, amount, payee, .. } = self.terms;
        let amount = amount.0.cast_signed();
        let (kind, change) = match (direction, payee) {
            (Direction::Deposit, _) => (PostingKind::Deposit, amount),
            (Direction::Withdrawal, None) => (PostingKind::Withdrawal, amount.wrapping_neg()),
            (Direction::Withdrawal, Some(_)) => (PostingKind::Transfer, amount.wrapping_neg()),
            (Direction::BookedDebit, _) => (PostingKind::Booking, amount.wrapping_neg()),
            (Direction::BookedCredit, _) => (PostingKind::Booking, amount),
        };
        let own = Posting { firm, asset, kind, change, total: self.total };
        let other = payee.map(|firm| Posting { firm, asset, kind, change: amount, total: self.payee_total });
        let postings = if self.refusal.is_none() { [Some(own), other] } else { [None, None] };
        postings.into_iter().flatten()
    }
}
