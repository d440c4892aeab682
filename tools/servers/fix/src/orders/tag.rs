//! The tags of application messages.

pub use crate::message::tag::*;

pub const ACCOUNT: u32 = 1;
pub const AVG_PX: u32 = 6;
pub const CL_ORD_ID: u32 = 11;
pub const CUM_QTY: u32 = 14;
pub const EXEC_ID: u32 = 17;
pub const EXEC_INST: u32 = 18;
pub const EXEC_REF_ID: u32 = 19;
pub const LAST_PX: u32 = 31;
pub const LAST_QTY: u32 = 32;
pub const ORDER_ID: u32 = 37;
pub const ORDER_QTY: u32 = 38;
pub const ORD_STATUS: u32 = 39;
pub const ORD_TYPE: u32 = 40;
pub const ORIG_CL_ORD_ID: u32 = 41;
pub const PRICE: u32 = 44;
pub const SIDE: u32 = 54;
pub const SYMBOL: u32 = 55;
pub const TIME_IN_FORCE: u32 = 59;
pub const TRANSACT_TIME: u32 = 60;
pub const STOP_PX: u32 = 99;
pub const CXL_REJ_REASON: u32 = 102;
pub const ORD_REJ_REASON: u32 = 103;
pub const MIN_QTY: u32 = 110;
pub const MAX_FLOOR: u32 = 111;
pub const EXPIRE_TIME: u32 = 126;
pub const NO_MISC_FEES: u32 = 136;
pub const MISC_FEE_AMT: u32 = 137;
pub const MISC_FEE_CURR: u32 = 138;
pub const MISC_FEE_TYPE: u32 = 139;
pub const LEAVES_QTY: u32 = 151;
pub const CASH_ORDER_QTY: u32 = 152;
pub const EXEC_RESTATEMENT_REASON: u32 = 378;
pub const BUSINESS_REJECT_REASON: u32 = 380;
pub const CXL_REJ_RESPONSE_TO: u32 = 434;
pub const PARTY_ID_SOURCE: u32 = 447;
pub const PARTY_ID: u32 = 448;
pub const PARTY_ROLE: u32 = 452;
pub const NO_PARTY_IDS: u32 = 453;
pub const PARTY_SUB_ID: u32 = 523;
/// Has the match number. FIX 4.4 does not allow TrdMatchID (880) in an ExecutionReport.
pub const SECONDARY_EXEC_ID: u32 = 527;
pub const ORDER_CAPACITY: u32 = 528;
pub const MASS_CANCEL_REQUEST_TYPE: u32 = 530;
pub const MASS_CANCEL_RESPONSE: u32 = 531;
pub const MASS_CANCEL_REJECT_REASON: u32 = 532;
pub const MASS_STATUS_REQ_ID: u32 = 584;
pub const MASS_STATUS_REQ_TYPE: u32 = 585;
pub const ORD_STATUS_REQ_ID: u32 = 790;
pub const NO_PARTY_SUB_IDS: u32 = 802;
pub const PARTY_SUB_ID_TYPE: u32 = 803;
pub const LAST_LIQUIDITY_IND: u32 = 851;
pub const LAST_RPT_REQUESTED: u32 = 912;
/// From FIX Latest.
pub const SELF_MATCH_PREVENTION_INSTRUCTION: u32 = 2964;
/// As Coinbase defines it.
pub const SELF_TRADE_PREVENTION: u32 = 7928;
