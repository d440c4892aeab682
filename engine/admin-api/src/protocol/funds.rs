//! The arguments and replies of transfers and balances.

use super::IdOrName;
use clap::Args;
use lockstep_record::FirmId;
use lockstep_record::event::Refusal;
use lockstep_runtime::notation::Decimal;
use serde::{Deserialize, Serialize};
use std::num::ParseIntError;
use std::str::FromStr;

/// Stands for a firm's code in the account that receives all fees, whose id is 0. It is too long for a firm's code.
pub const FEE_ACCOUNT: &str = "fee-account";

impl IdOrName {
    /// Whether this id or name denotes the fee account instead of a firm.
    pub fn is_fee_account(&self) -> bool {
        match self {
            Self::Id(id) => *id == FirmId::FEES.0,
            Self::Name(name) => name.eq_ignore_ascii_case(FEE_ACCOUNT),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Args)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct TransferFunds {
    /// The firm's code or id, or `fee-account`.
    pub firm: IdOrName,
    /// A decimal above 0, with at most 20 digits before the point and 18 after it. It is never rounded.
    #[arg(allow_negative_numbers = true)]
    pub amount: String,
    /// The base or quote currency of a funded instrument, such as USD.
    pub asset: String,
    /// A number that you choose, unique among the transfers that operators make for this firm. Use increasing numbers
    /// from 1, and the same number when you retry.
    #[arg(long, value_name = "ID")]
    #[serde(with = "super::id")]
    #[cfg_attr(test, schemars(with = "String"))]
    pub id: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Args)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct TransferBetween {
    /// The firm that pays: its code or id, or `fee-account`.
    pub from: IdOrName,
    /// The firm that receives.
    pub to: IdOrName,
    /// A decimal above 0. It may be finer than the asset's precision.
    #[arg(allow_negative_numbers = true)]
    pub amount: String,
    /// The base or quote currency of a funded instrument.
    pub asset: String,
    /// A number that you choose, unique among the transfers that operators make for the paying firm.
    #[arg(long, value_name = "ID")]
    #[serde(with = "super::id")]
    #[cfg_attr(test, schemars(with = "String"))]
    pub id: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Args)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct BookDifference {
    /// The firm whose balance is wrong: its code or id, or `fee-account`.
    pub firm: IdOrName,
    /// The change of its balance: negative if the balances add up to more than the supply, and otherwise positive.
    #[arg(allow_negative_numbers = true)]
    pub amount: String,
    /// The asset whose balances do not add up.
    pub asset: String,
    /// A number that you choose, unique among the transfers that operators make for this firm.
    #[arg(long, value_name = "ID")]
    #[serde(with = "super::id")]
    #[cfg_attr(test, schemars(with = "String"))]
    pub id: u64,
}

/// What is wrong with the ledger, as far as one node knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum LedgerFault {
    /// An asset's balances do not add up to its supply. Withdrawals are frozen, and trading is suspended.
    Frozen,
    /// The same, but trading continues, because a correction is off. The leader refuses withdrawals once it has
    /// noticed.
    Trading,
    /// The difference is booked, and trading is still suspended.
    Booked,
    /// Only this node's scan before a snapshot has found a fault, and nothing is stopped. It also stands for any value
    /// of a later release.
    #[serde(other)]
    ScanFailed,
}

impl LedgerFault {
    /// What it means, and the remedy.
    pub fn text(self) -> &'static str {
        match self {
            Self::Frozen => {
                "the LEDGER DOES NOT ADD UP, so withdrawals are frozen and the venue is CANCEL-ONLY. `lockstep admin show \
                 balances fee-account` has the difference (docs/how-to/wrong-ledger.md)"
            }
            Self::Trading => {
                "the LEDGER DOES NOT ADD UP, and trading continues. Activate the feature corrections_0_5 to suspend \
                 trading (docs/how-to/wrong-ledger.md)"
            }
            Self::Booked => {
                "the ledger adds up again. The venue is CANCEL-ONLY until `lockstep admin enable --venue` resumes trading"
            }
            Self::ScanFailed => {
                "this node's SCAN OF THE LEDGER HAS FAILED, and nothing is stopped. Its event log has the reason \
                 (docs/how-to/wrong-ledger.md)"
            }
        }
    }

    /// The lines of a status about a suspension and about the ledger.
    pub fn warnings(fault: Option<Self>, is_suspended: bool) -> impl Iterator<Item = &'static str> {
        let is_explained = matches!(fault, Some(Self::Frozen | Self::Booked));
        (is_suspended && !is_explained).then_some(super::StatusView::SUSPENDED).into_iter().chain(fault.map(Self::text))
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Args)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct CancelTransfer {
    /// The firm of the deposit or withdrawal, or the paying firm of a transfer: its code or id, or `fee-account`.
    pub firm: IdOrName,
    /// The transfer's id.
    #[arg(long, value_name = "ID")]
    #[serde(with = "super::id")]
    #[cfg_attr(test, schemars(with = "String"))]
    pub id: u64,
}

/// The most pending transfers in one reply.
pub const PENDING_TRANSFERS_MAX: usize = 250;

/// A manual transfer that awaits a second operator.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct PendingTransfer {
    /// The id of the first firm, to which `id` belongs; 0 for the fee account.
    pub firm: u32,
    #[serde(with = "super::id")]
    #[cfg_attr(test, schemars(with = "String"))]
    pub id: u64,
    /// The code of the firm that pays. A deposit has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from: Option<String>,
    /// The code of the firm that receives. A withdrawal has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub to: Option<String>,
    pub amount: String,
    pub asset: String,
    /// True if it books a difference: it debits `from` or credits `to`, and no money leaves or enters the venue.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub booking: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, Args)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ShowBalances {
    /// The firm's code or id, or `fee-account`, which also shows the supply. Default: the fee account, and all firms
    /// that have a balance or have had a transfer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub firm: Option<IdOrName>,
    /// Also show the transfer with this id that an operator made for the firm, and fail unless it is applied and safely
    /// stored. This does not check the amount or the asset, so use `show withdrawal` before a payout.
    #[arg(long, value_name = "ID", requires = "firm")]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub transfer: Option<TransferId>,
}

/// The id of a deposit or a withdrawal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[cfg_attr(test, schemars(inline))]
pub struct TransferId(
    #[serde(with = "super::id")]
    #[cfg_attr(test, schemars(with = "String"))]
    pub u64,
);

impl FromStr for TransferId {
    type Err = ParseIntError;

    fn from_str(text: &str) -> Result<Self, ParseIntError> {
        text.parse().map(Self)
    }
}

/// The balances of a firm or of the fee account, at one moment.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct AccountView {
    /// 0 for the fee account.
    pub firm: u32,
    /// `fee-account` for the fee account.
    pub firm_code: String,
    /// The highest id of its manual transfers; 0 before the first.
    #[serde(with = "super::id")]
    #[cfg_attr(test, schemars(with = "String"))]
    pub last_transfer_id: u64,
    /// Those above 0, by asset.
    pub balances: Vec<BalanceView>,
    /// The transfer that the request has named.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub transfer: Option<StoredTransferView>,
    /// Only in the fee account, which begins the list once the venue has an asset.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub supply: Option<SupplyView>,
}

/// What all accounts have together, at one moment.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct SupplyView {
    /// The last record before that moment.
    pub sequence: u64,
    /// Whether this response has all accounts as of that moment. Otherwise their sum can differ from the supply.
    pub consistent: bool,
    /// All assets, in ascending order.
    pub assets: Vec<AssetSupply>,
}

/// The supply of one asset.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct AssetSupply {
    pub asset: String,
    /// All deposits minus all withdrawals.
    pub total: Decimal,
    /// The running sum of all balances. Absent unless it differs from `total`, and before release 0.5.0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sum: Option<Decimal>,
}

/// An account's balance of one asset.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct BalanceView {
    pub asset: String,
    pub total: Decimal,
    /// What the firm's open orders could cost.
    pub held: Decimal,
    /// `total` less `held`: what new orders and withdrawals can use.
    pub available: Decimal,
}

/// The most transfers in one request.
pub const BATCH_TRANSFERS_MAX: usize = 500;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct TransferBatch {
    /// 1 to 16. Each program has its own.
    pub series: u8,
    /// The number of the first transfer; the others follow without a gap. A series begins at 1.
    #[serde(with = "super::id")]
    #[cfg_attr(test, schemars(with = "String"))]
    pub first: u64,
    /// At most 500. Each has its own outcome. Without any, the reply only has the next number.
    pub transfers: Vec<BatchTransfer>,
}

/// A deposit has only `to`, a withdrawal only `from`, and a transfer within the venue both.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct BatchTransfer {
    /// The id of the firm that pays; 0 is the fee account.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from: Option<u32>,
    /// The id of the firm that receives.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub to: Option<u32>,
    /// A decimal without a sign. `0` only uses up the number.
    pub amount: String,
    pub asset: String,
}

/// The result of a batch of transfers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct BatchResult {
    /// The lowest number of the series that had no outcome when the request ended.
    #[serde(with = "super::id")]
    #[cfg_attr(test, schemars(with = "String"))]
    pub next: u64,
    /// One for each transfer of the request.
    pub outcomes: Vec<TransferOutcome>,
}

/// What became of a transfer. The outcomes up to `void` are final.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum TransferOutcome {
    /// The money has moved.
    Applied,
    /// Refused: the amount exceeds the available balance.
    InsufficientFunds,
    /// Refused: no funded instrument has the asset.
    UnknownAsset,
    /// Refused: a firm is not defined.
    UnknownFirm,
    /// Refused: the amount is finer than the asset's precision.
    TooPrecise,
    /// Refused: the asset's balances would add up to 10^20.
    SupplyExceeded,
    /// Refused: the payer or the venue is killed, or trading is suspended.
    Frozen,
    /// Refused: an operator has cancelled the manual transfer while it awaited a second one.
    Canceled,
    /// The amount was 0.
    Void,
    /// The id or the number was used earlier, and drop copy has its outcome. This request has changed nothing.
    DecidedEarlier,
    /// The id belongs to a manual transfer with other terms. This request has changed nothing.
    Conflict,
    /// A manual transfer awaits a second operator.
    Unconfirmed,
    /// Nothing was decided, as after a gap in the numbers. The transfer can be sent again.
    NotExecuted,
    /// There was no result in time; repeat the request. It also stands for any outcome of a later release.
    #[serde(other)]
    Unknown,
}

impl TransferOutcome {
    /// The outcome of a record that the state machine has applied or refused.
    pub fn of(refusal: Option<Refusal>) -> Self {
        match refusal {
            None | Some(Refusal::TransferRepeated) => Self::Applied,
            Some(Refusal::InsufficientFunds) => Self::InsufficientFunds,
            Some(Refusal::AssetUnknown) => Self::UnknownAsset,
            Some(Refusal::TransferFirmUnknown) => Self::UnknownFirm,
            Some(Refusal::TransferTooPrecise) => Self::TooPrecise,
            Some(Refusal::SupplyExceeded) => Self::SupplyExceeded,
            Some(Refusal::TransferFrozen) => Self::Frozen,
            Some(Refusal::TransferCanceled) => Self::Canceled,
            Some(Refusal::TransferVoid) => Self::Void,
            Some(Refusal::TransferDecided | Refusal::TransferIdOld) => Self::DecidedEarlier,
            Some(Refusal::TransferConflict) => Self::Conflict,
            Some(Refusal::TransferUnconfirmed) => Self::Unconfirmed,
            // A revert of `corrections_0_3` has erased the reason, or an earlier attempt has the result.
            Some(Refusal::Unspecified | Refusal::Duplicate) => Self::Unknown,
            Some(_) => Self::NotExecuted,
        }
    }
}

/// Where a transfer or a drop copy message is stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum Durability {
    /// Perhaps only in memory. A power loss can undo it.
    Memory,
    /// On disk at the primary site. The loss of that site can undo it.
    Disk,
    /// Committed at the primary site, and on the disk of a standby.
    Standby,
}

impl Durability {
    /// The name in JSON and in drop copy.
    pub fn name(self) -> &'static str {
        match self {
            Self::Memory => "memory",
            Self::Disk => "disk",
            Self::Standby => "standby",
        }
    }
}

/// A manual transfer that the responding node has applied.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct StoredTransferView {
    /// Its terms, such as `withdrawal 2 of 5000 USD from firm ALFA`.
    pub transfer: String,
    /// `standby`, or `disk` if the venue has no standby.
    pub durability: Durability,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Args)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct SetPrecision {
    /// A currency, such as USD.
    pub asset: String,
    /// The maximum number of decimal places; 18 removes the limit.
    pub decimals: u8,
}
