//! The funding of an instrument, and transfers (`docs/reference/funds.md`).

use crate::command::Transfer;
use crate::{Amount, Currency, FirmId, PartTag, Parts, letter_enum};

impl FirmId {
    /// The venue's own account, which receives all fees.
    pub const FEES: Self = Self(0);
}

/// The fee rates of a funded instrument, in millionths: the values of the parts `FUNDING` and `QUOTE_FEE_MAX`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Funding {
    /// The rate of the resting order, and of both sides in an auction.
    pub maker_fee: u32,
    /// The rate of the aggressor.
    pub taker_fee: u32,
    /// 0: each side pays its fee out of what it receives. Otherwise a buyer pays it in the quote currency, on top of
    /// the price. A buy then holds a fee at this rate, which neither of the others may exceed.
    pub quote_fee_max: u32,
}

impl Funding {
    /// The rate that would be 100 %.
    pub const FEE_UNIT: u32 = 1_000_000;
    /// The highest rate: 10 %.
    pub const FEE_MAX: u32 = 100_000;
    /// The most decimal places of price times quantity with [`Self::quote_fee_max`]. No fee is then rounded, so the
    /// fees of many fills cannot exceed their order's hold.
    pub const QUOTE_FEE_DECIMALS_MAX: u32 = Amount::DECIMALS - Self::FEE_UNIT.ilog10();

    /// The value of the part `FUNDING`.
    pub const fn to_bytes(self) -> [u8; 8] {
        ((self.taker_fee as u64) << 32 | self.maker_fee as u64).to_le_bytes()
    }

    /// The inverse of [`Self::to_bytes`]; `None` if a rate exceeds [`Self::FEE_MAX`] or a `quote_fee_max` that is
    /// not 0.
    pub fn from_bytes(bytes: [u8; 8], quote_fee_max: u32) -> Option<Self> {
        let both = u64::from_le_bytes(bytes);
        let maker_fee = both as u32;
        let taker_fee = (both >> 32) as u32;
        let highest = if quote_fee_max == 0 { Self::FEE_MAX } else { quote_fee_max };
        let is_valid = maker_fee.max(taker_fee) <= highest && highest <= Self::FEE_MAX;
        is_valid.then_some(Self { maker_fee, taker_fee, quote_fee_max })
    }
}

letter_enum! {
    /// Whether a transfer pays in or out, or books a difference. The value is the letter in the record.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub enum Direction {
        /// Raises the balance.
        Deposit = b'D',
        /// Lowers the balance.
        Withdrawal = b'W',
        /// Lowers the balance but not the supply, in a ledger whose balances add up to too much.
        BookedDebit = b'B',
        /// Raises the balance but not the supply, in a ledger whose balances add up to too little.
        BookedCredit = b'C',
    }
}

impl Direction {
    /// Returns whether it books a difference. That needs the feature `corrections_0_5`, and has no series.
    pub const fn is_booking(self) -> bool {
        matches!(self, Self::BookedDebit | Self::BookedCredit)
    }
}

/// The highest series of transfers.
pub const SERIES_MAX: u8 = 16;

/// A deposit, a withdrawal or a transfer between two accounts: the typed form of a [`Transfer`] record.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TransferTerms {
    /// The account: a firm, or [`FirmId::FEES`].
    pub firm: FirmId,
    /// 1 to [`SERIES_MAX`], or 0 for a manual transfer.
    pub series: u8,
    /// The transfer's number in the series, or for a manual transfer its id among those of the account; not 0.
    pub id: u64,
    /// What is transferred.
    pub asset: Currency,
    /// In or out.
    pub direction: Direction,
    /// In a series, 0 only uses up the number. Otherwise not 0.
    pub amount: Amount,
    /// Another account, which receives a withdrawal. `None` if the money leaves or enters the venue.
    pub payee: Option<FirmId>,
}

impl TransferTerms {
    /// A deposit or a withdrawal outside any series.
    pub const fn manual(firm: FirmId, id: u64, asset: Currency, direction: Direction, amount: Amount) -> Self {
        Self { firm, series: 0, id, asset, direction, amount, payee: None }
    }

    /// `None` if a field or a part is not valid.
    pub fn read(body: &Transfer, parts: Parts<'_>) -> Option<Self> {
        let terms = Self {
            firm: FirmId(body.firm),
            series: match parts.find(PartTag::TRANSFER_SERIES) {
                Some(part) => part.u8()?,
                None => 0,
            },
            id: body.id,
            asset: Currency::from_padded(body.asset)?,
            direction: Direction::from_u8(body.direction)?,
            amount: Amount(u128::from_le_bytes(body.amount)),
            payee: match parts.find(PartTag::TRANSFER_PAYEE) {
                Some(part) => Some(FirmId(part.u32()?)),
                None => None,
            },
        };
        terms.is_valid().then_some(terms)
    }

    /// Returns whether a record may have these terms.
    pub fn is_valid(&self) -> bool {
        let has_id = self.id != 0 && self.series <= SERIES_MAX;
        let has_amount = self.amount != Amount::ZERO || self.series != 0;
        let is_payee_valid = |payee| payee != self.firm && self.direction == Direction::Withdrawal;
        let is_series_valid = self.series == 0 || !self.direction.is_booking();
        has_id && has_amount && is_series_valid && self.asset != Currency::NONE && self.payee.is_none_or(is_payee_valid)
    }

    /// Returns whether the money leaves the venue.
    pub fn is_payout(&self) -> bool {
        self.direction == Direction::Withdrawal && self.payee.is_none()
    }

    /// The parts of the record, with their values in a container such as `Vec<u8>`.
    pub fn parts<V: for<'a> From<&'a [u8]>>(&self) -> impl Iterator<Item = (PartTag, V)> + use<V> {
        let series = (self.series != 0).then(|| (PartTag::TRANSFER_SERIES, V::from(&[self.series])));
        let payee = self.payee.map(|payee| (PartTag::TRANSFER_PAYEE, V::from(&payee.0.to_le_bytes())));
        series.into_iter().chain(payee)
    }

    /// The body of the record.
    pub const fn body(&self) -> Transfer {
        Transfer {
            amount: self.amount.0.to_le_bytes(),
            id: self.id,
            asset: self.asset.padded(),
            firm: self.firm.0,
            direction: self.direction as u8,
            _reserved: [0; 3],
        }
    }
}
