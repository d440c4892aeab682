//! The arguments and replies of transfers and balances.

use super::IdOrName;
use clap::Args;
use lockstep_record::FirmId;
use lockstep_runtime::notation::Decimal;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::num::ParseIntError;
use std::str::FromStr;

/// Stands for a firm's code in the account that receives all fees, whose id is 0. It is too long for a firm's code.
pub const FEE_ACCOUNT: &str = "fee-account";

impl IdOrName {
    /// Whether it names the fee account instead of a firm.
    pub fn is_fee_account(&self) -> bool {
        match self {
            Self::Id(id) => *id == FirmId::FEES.0,
            Self::Name(name) => name.eq_ignore_ascii_case(FEE_ACCOUNT),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema, Args)]
#[serde(deny_unknown_fields)]
pub struct TransferFunds {
    /// The firm's code or id, or `fee-account`.
    pub firm: IdOrName,
    /// A decimal above 0, with at most 20 digits before the point and 18 after it. It is never rounded.
    #[arg(allow_negative_numbers = true)]
    pub amount: String,
    /// The base or quote currency of a funded instrument, such as USD.
    pub asset: String,
    /// Identifies the transfer among the firm's deposits and withdrawals. Use increasing numbers from 1, and the same one in a
    /// retry: the venue stores each firm's 64 highest.
    #[arg(long, value_name = "ID")]
    #[serde(with = "super::id")]
    #[schemars(with = "String")]
    pub id: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema, Args)]
#[serde(deny_unknown_fields)]
pub struct ShowBalances {
    /// The firm's code or id, or `fee-account`. Default: all that have a balance or have had a transfer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub firm: Option<IdOrName>,
    /// Fail unless this node has applied the firm's transfer with this id. On a standby, that shows that a withdrawal is safe to pay out.
    #[arg(long, value_name = "ID", requires = "firm")]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub transfer: Option<TransferId>,
}

/// The id of a deposit or a withdrawal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct TransferId(
    #[serde(with = "super::id")]
    #[schemars(with = "String")]
    pub u64,
);

impl FromStr for TransferId {
    type Err = ParseIntError;

    fn from_str(text: &str) -> Result<Self, ParseIntError> {
        text.parse().map(Self)
    }
}

/// The balances of a firm or of the fee account, at one moment.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema, PartialEq, Eq)]
pub struct AccountView {
    /// 0 for the fee account.
    pub firm: u32,
    /// `fee-account` for the fee account.
    pub firm_code: String,
    /// The highest id of its deposits and withdrawals; 0 before the first.
    #[serde(with = "super::id")]
    #[schemars(with = "String")]
    pub last_transfer_id: u64,
    /// Those above 0, by asset.
    pub balances: Vec<BalanceView>,
}

/// An account's balance of one asset.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema, PartialEq, Eq)]
pub struct BalanceView {
    pub asset: String,
    pub total: Decimal,
    /// What the firm's open orders could cost.
    pub held: Decimal,
    /// `total` less `held`: what new orders and withdrawals can use.
    pub available: Decimal,
}
