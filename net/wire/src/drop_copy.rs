//! The drop copy messages, which SoupBinTCP carries as Sequenced Data (`docs/how-to/drop-copy.md`).
//!
//! Integers are big-endian and text is padded right with spaces. Letter codes are those of OUCH 5.0. A later release
//! may append fields to a message and add types: a reader ignores the extra bytes, and skips a type that it does not
//! know. A field that does not apply is zero, or spaces if it is text or a letter.

use crate::table::layout;
use crate::{Fee, Field};
use lockstep_record::{Amount, ClientOrderId, FirmId, MatchNumber, OrderReference, Price};
use thiserror::Error;

const NO_ASSET: [u8; 8] = [b' '; 8];

/// The values of [`Report::event`].
pub mod event {
    /// A new order.
    pub const ACCEPTED: u8 = b'A';
    /// A new order that ends the one with `previous_reference`.
    pub const REPLACED: u8 = b'U';
    /// The order's side or quantity changed in place.
    pub const MODIFIED: u8 = b'M';
    /// The venue changed the order's price or reference, or refreshed its displayed quantity.
    pub const RESTATED: u8 = b'R';
    /// A live order, listed because a trading session began or the entitlement now covers its firm.
    pub const OPEN: u8 = b'O';
    /// Some or all of the order was cancelled.
    pub const CANCELED: u8 = b'C';
    /// One side of a trade.
    pub const EXECUTED: u8 = b'E';
    /// One side of a trade that an operator broke.
    pub const BROKEN: u8 = b'B';
}

/// The values of [`Outcome::kind`].
pub mod transfer_kind {
    /// The amount came from outside the venue.
    pub const DEPOSIT: u8 = b'D';
    /// The amount left the venue.
    pub const WITHDRAWAL: u8 = b'W';
    /// The amount was paid to another account.
    pub const PAID: u8 = b'P';
    /// The amount was received from another account.
    pub const RECEIVED: u8 = b'R';
    /// An operator has corrected the balance, because the ledger did not add up. No money has entered or left the
    /// venue.
    pub const BOOKED: u8 = b'B';
}

layout! {
    /// The beginning or the end of a trading day.
    SystemEvent / SystemEventView = b'S', 14, {
        /// ns since the Unix epoch.
        1 timestamp: u64,
        /// `S`: a day opened or rolled, or the stream begins within a day. `E`: the day closed.
        9 code: u8,
        /// The trading day, YYYYMMDD.
        10 date: u32,
    }
}

layout! {
    /// An event of one order, with everything that is needed to book it.
    Report / ReportView = b'X', 121, {
        /// ns since the Unix epoch.
        1 timestamp: u64,
        /// One of [`event`].
        9 event: u8,
        /// The trading day, YYYYMMDD.
        10 date: u32,
        /// The firm whose position the order changes.
        14 firm: [u8; 4],
        /// The id of the order entry session; 0 if it belongs to a firm outside the entitlement.
        18 session: u32,
        /// That session's user; spaces if `session` is 0.
        22 user: [u8; 6],
        /// The instrument's id, which is never reused.
        28 instrument: u32,
        /// The instrument's symbol.
        32 symbol: [u8; 8],
        /// Price decimals and the signed quantity exponent, as in [`lockstep_record::Scale::to_bytes`].
        40 scale: [u8; 2],
        /// `B` buy, `S` sell, `T` sell short, `E` sell short exempt. A broken trade has `B` or `S`.
        42 side: u8,
        /// The order's reference after the event; 0 in a broken trade.
        43 order_reference: OrderReference,
        /// The order's reference before the event, if the event changed it.
        51 previous_reference: OrderReference,
        /// OUCH UserRefNum.
        59 user_ref_num: u32,
        /// OUCH UserRefIdx.
        63 user_ref_idx: u8,
        /// OUCH ClOrdID.
        64 client_order_id: [u8; 14],
        /// The order's limit price, or [`Price::market`]; 0 in a broken trade.
        78 order_price: Price,
        /// The quantity that was accepted, cancelled, executed or broken. Otherwise equal to `leaves`.
        86 quantity: u32,
        /// The order's open quantity after the event, including any reserve; 0 in a broken trade.
        90 leaves: u32,
        /// The price of an execution.
        94 execution_price: Price,
        /// The trade's id, the same for both sides, on OUCH and on ITCH.
        102 match_number: MatchNumber,
        /// The liquidity flag of an execution.
        110 liquidity: u8,
        /// The reason of a cancel or of a broken trade.
        111 reason: u8,
        /// The order's time in force.
        112 time_in_force: u8,
        /// The quantity executed so far, cumulative over the replace chain; 0 in a broken trade.
        113 executed: u32,
        /// The UserRefNum of the order that a replacement ends.
        117 previous_user_ref_num: u32,
    }
}

layout! {
    /// A deposit or a withdrawal.
    Transfer / TransferView = b'T', 65, {
        /// ns since the Unix epoch.
        1 timestamp: u64,
        /// The trading day, YYYYMMDD.
        9 date: u32,
        /// The firm whose balance changed; spaces for the venue's fee account.
        13 firm: [u8; 4],
        /// What was transferred.
        17 asset: [u8; 8],
        /// The id that the operator gave the transfer.
        25 id: u64,
        /// In the units of [`Amount`]; negative for a withdrawal.
        33 amount: i128,
        /// The balance after the transfer, including what orders hold.
        49 total: Amount,
    }
}

layout! {
    /// The outcome of a transfer, for one of its accounts. With the feature `corrections_0_3` it takes the place of
    /// [`Transfer`], whose fields it begins with. A refusal has the type [`Outcome::REFUSED`], which an earlier reader
    /// skips.
    Outcome / OutcomeView = b'T', 73, {
        /// ns since the Unix epoch.
        1 timestamp: u64,
        /// The trading day, YYYYMMDD.
        9 date: u32,
        /// The firm; spaces for the venue's fee account, and for a firm that is not defined.
        13 firm: [u8; 4],
        /// What was to be transferred.
        17 asset: [u8; 8],
        /// The number in its series, or the id of a manual transfer.
        25 id: u64,
        /// In the units of [`Amount`]; negative if the firm pays.
        33 amount: i128,
        /// The balance after the transfer, including what orders hold; 0 in a refusal.
        49 total: Amount,
        /// The firm's id.
        65 firm_id: u32,
        /// 0 for a manual transfer.
        69 series: u8,
        /// `D` deposit, `W` withdrawal, `P` paid to another account, `R` received from one.
        70 kind: u8,
        /// The number of a [`Refusal`](lockstep_record::event::Refusal); 0 if the transfer was applied.
        71 reason: u16,
    }
}

impl Outcome {
    /// The type of the message if the transfer was refused.
    pub const REFUSED: u8 = b'N';

    /// The message's bytes, with the type that its reason implies.
    pub fn encode_typed(&self) -> [u8; Self::LENGTH] {
        let mut out = self.encode();
        if self.reason != 0 {
            out[0] = Self::REFUSED;
        }
        out
    }
}

layout! {
    /// A balance, listed because a trading session or day began, or the entitlement now covers its firm.
    Balance / BalanceView = b'L', 41, {
        /// ns since the Unix epoch.
        1 timestamp: u64,
        /// The trading day, YYYYMMDD.
        9 date: u32,
        /// The firm; spaces for the venue's fee account.
        13 firm: [u8; 4],
        /// What `total` counts.
        17 asset: [u8; 8],
        /// The balance after all earlier messages, including what orders hold.
        25 total: Amount,
    }
}

layout! {
    /// The settlement price of a contract. A later message for the same instrument replaces it.
    Settlement / SettlementView = b'P', 35, {
        /// ns since the Unix epoch.
        1 timestamp: u64,
        /// The trading day, YYYYMMDD.
        9 date: u32,
        /// The instrument's id, which is never reused.
        13 instrument: u32,
        /// The instrument's symbol.
        17 symbol: [u8; 8],
        /// As in [`Report::scale`].
        25 scale: [u8; 2],
        /// It may be 0, negative, or between two ticks.
        27 price: Price,
    }
}

impl Report {
    /// The length of the report of an execution on a funded instrument.
    pub const LENGTH_WITH_FEE: usize = Self::LENGTH + Fee::WIDTH;
    /// The length of a report with a fee, the two currencies and the firm's id (feature `corrections_0_3`).
    pub const LENGTH_WITH_ASSETS: usize = Self::LENGTH_WITH_FEE + 20;
    /// The length of a report about an order with the OUCH option LongClOrdID.
    pub const LENGTH_WITH_ID: usize = Self::LENGTH_WITH_ASSETS + 1 + ClientOrderId::LENGTH_MAX;

    /// The bytes of the report of an execution on a funded instrument.
    pub fn encode_with_fee(&self, fee: Fee) -> [u8; Self::LENGTH_WITH_FEE] {
        let mut out = [0; Self::LENGTH_WITH_FEE];
        self.write_fields(&mut out);
        fee.write(&mut out[Self::LENGTH..]);
        out
    }

    /// The bytes of a report with a fee under the feature `corrections_0_3`, which appends the instrument's base and
    /// quote currency and the firm's id.
    pub fn encode_with_assets(&self, fee: Fee, assets: [[u8; 8]; 2], firm: FirmId) -> [u8; Self::LENGTH_WITH_ASSETS] {
        let mut out = [0; Self::LENGTH_WITH_ASSETS];
        let (report, rest) = out.split_at_mut(Self::LENGTH_WITH_FEE);
        report.copy_from_slice(&self.encode_with_fee(fee));
        rest[..16].copy_from_slice(assets.as_flattened());
        rest[16..].copy_from_slice(&firm.0.to_be_bytes());
        out
    }

    /// The bytes of a report about an order with the OUCH option LongClOrdID. `funding` has the fee and the currencies
    /// of an execution on a funded instrument. Those fields are blank otherwise.
    pub fn encode_with_id(
        &self,
        funding: Option<(Fee, [[u8; 8]; 2])>,
        firm: FirmId,
        id: &ClientOrderId,
    ) -> [u8; Self::LENGTH_WITH_ID] {
        let (fee, assets) = funding.unwrap_or((Fee { asset: NO_ASSET, amount: Amount::ZERO }, [NO_ASSET; 2]));
        let id = id.as_bytes();
        let mut out = [b' '; Self::LENGTH_WITH_ID];
        let (report, rest) = out.split_at_mut(Self::LENGTH_WITH_ASSETS);
        report.copy_from_slice(&self.encode_with_assets(fee, assets, firm));
        rest[0] = id.len() as u8;
        rest[1..=id.len()].copy_from_slice(id);
        out
    }
}

impl Balance {
    /// The bytes with the feature `corrections_0_3`, which appends the firm's id. Unlike its code, that never changes.
    pub fn encode_with_id(&self, firm: FirmId) -> [u8; Self::LENGTH + 4] {
        let mut out = [0; Self::LENGTH + 4];
        self.write_fields(&mut out);
        out[Self::LENGTH..].copy_from_slice(&firm.0.to_be_bytes());
        out
    }
}

/// Zero-copy view of a [`Report`].
#[derive(Clone, Copy, Debug)]
pub struct ReportView<'a> {
    fixed: &'a [u8; Report::LENGTH],
    rest: &'a [u8],
}

impl ReportView<'_> {
    /// `None` unless it reports an execution on a funded instrument.
    pub fn fee(&self) -> Option<Fee> {
        let fee = Fee::read(self.rest.get(..Fee::WIDTH)?);
        if fee.asset == NO_ASSET { None } else { Some(fee) }
    }

    /// The base and the quote currency, if the report has them.
    pub fn assets(&self) -> Option<[[u8; 8]; 2]> {
        let (base, rest) = self.rest.get(Fee::WIDTH..)?.split_first_chunk()?;
        let quote = rest.first_chunk()?;
        if *base == NO_ASSET { None } else { Some([*base, *quote]) }
    }

    /// The order's OUCH option LongClOrdID, or [`ClientOrderId::NONE`].
    pub fn long_client_order_id(&self) -> ClientOrderId {
        if let Some([length, padded @ ..]) = self.rest.get(Report::LENGTH_WITH_ASSETS - Report::LENGTH..)
            && let Some(id) = padded.get(..usize::from(*length))
        {
            return ClientOrderId::new(id).unwrap_or_default();
        }
        ClientOrderId::NONE
    }
}

/// Defines the encoders, and the views that have only their fields.
macro_rules! messages {
    ($($name:ident $(/ $view:ident)?),*) => {$(
        impl $name {
            /// The length of the type and the fields.
            pub const LENGTH: usize = Self::FIELDS_LENGTH;

            /// The message's bytes.
            #[inline]
            pub fn encode(&self) -> [u8; Self::LENGTH] {
                let mut out = [0; Self::LENGTH];
                self.write_fields(&mut out);
                out
            }
        }

        $(
            #[doc = concat!("Zero-copy view of a [`", stringify!($name), "`].")]
            #[derive(Clone, Copy, Debug)]
            pub struct $view<'a> {
                fixed: &'a [u8; $name::LENGTH],
            }
        )?
    )*};
}

messages! {
    SystemEvent / SystemEventView, Report, Transfer / TransferView, Balance / BalanceView, Settlement / SettlementView,
    Outcome / OutcomeView
}

/// A validated drop copy message. It is long enough for its type; field values are not validated.
#[derive(Clone, Copy, Debug)]
pub enum Message<'a> {
    /// Type `S`.
    SystemEvent(SystemEventView<'a>),
    /// Type `X`.
    Report(ReportView<'a>),
    /// Type `T`, without the fields of the feature `corrections_0_3`.
    Transfer(TransferView<'a>),
    /// Type `T` with the fields of the feature `corrections_0_3`, or `N`.
    Outcome(OutcomeView<'a>),
    /// Type `L`.
    Balance(BalanceView<'a>),
    /// Type `P`.
    Settlement(SettlementView<'a>),
    /// A type of a later release. It has a sequence number like any other message.
    Unknown(u8),
}

impl<'a> Message<'a> {
    /// Parses the payload of one Sequenced Data packet.
    pub fn parse(bytes: &'a [u8]) -> Result<Self, DropCopyError> {
        Ok(match *bytes.first().ok_or(DropCopyError::Empty)? {
            SystemEvent::TYPE => Self::SystemEvent(SystemEventView { fixed: fixed(bytes)? }),
            Report::TYPE => Self::Report(ReportView { fixed: fixed(bytes)?, rest: &bytes[Report::LENGTH..] }),
            Transfer::TYPE if bytes.len() < Outcome::LENGTH => Self::Transfer(TransferView { fixed: fixed(bytes)? }),
            Outcome::TYPE | Outcome::REFUSED => Self::Outcome(OutcomeView { fixed: fixed(bytes)? }),
            Balance::TYPE => Self::Balance(BalanceView { fixed: fixed(bytes)? }),
            Settlement::TYPE => Self::Settlement(SettlementView { fixed: fixed(bytes)? }),
            other => Self::Unknown(other),
        })
    }
}

/// The known part of a message that is not empty.
fn fixed<const N: usize>(bytes: &[u8]) -> Result<&[u8; N], DropCopyError> {
    bytes.first_chunk().ok_or(DropCopyError::Short { message: bytes[0], length: bytes.len(), least: N })
}

/// Why bytes are not a drop copy message.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum DropCopyError {
    /// The input has no bytes.
    #[error("empty message; a drop copy message has at least its type")]
    Empty,
    /// The message ends within its fields.
    #[error("drop copy message '{}' of {length} bytes; it must have at least {least}", char::from(*.message))]
    Short {
        /// The type byte.
        message: u8,
        /// The actual length in bytes.
        length: usize,
        /// The length of the known fields.
        least: usize,
    },
}
