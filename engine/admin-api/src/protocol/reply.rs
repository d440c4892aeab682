//! The reply to any command, and the reply to commands that append records to the log.

use super::*;
use std::collections::BTreeMap;

/// A reply is not of the type that the caller expects.
#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error("the reply is not a {0}")]
pub struct UnexpectedReply(&'static str);

/// Declares [`Reply`], and its conversions from and to the type of each variant.
macro_rules! replies {
    ($($variant:ident($reply:ty),)*) => {
        /// The reply to a successful command. Its JSON is that of the variant's content.
        #[derive(Clone, Debug, PartialEq, Eq, Serialize)]
        #[serde(untagged)]
        #[expect(clippy::large_enum_variant, reason = "one value exists per admin request")]
        pub enum Reply {
            $($variant($reply),)*
        }

        $(
            impl From<$reply> for Reply {
                fn from(reply: $reply) -> Self {
                    Self::$variant(reply)
                }
            }

            impl TryFrom<Reply> for $reply {
                type Error = UnexpectedReply;

                fn try_from(reply: Reply) -> Result<Self, UnexpectedReply> {
                    match reply {
                        Reply::$variant(reply) => Ok(reply),
                        _ => Err(UnexpectedReply(stringify!($reply))),
                    }
                }
            }
        )*
    };
}

replies! {
    Empty(()),
    Records(CommandResult),
    Definition(ExportedDefinition),
    Status(StatusView),
    Day(DayView),
    Capacity(CapacityView),
    Counters(Vec<CounterView>),
    Firms(Vec<FirmView>),
    Sessions(Vec<SessionView>),
    Instruments(Vec<InstrumentView>),
    Firm(FirmDetail),
    Session(SessionDetail),
    Instrument(InstrumentDetail),
    Book(BookView),
    Orders(OrdersView),
    Positions(Vec<PositionView>),
    Accounts(Vec<AccountView>),
    Batch(BatchResult),
    StoredTransfer(StoredTransferView),
    Statistics(Vec<StatisticsView>),
    Trade(TradeView),
    Snapshot(SnapshotView),
    Restart(RestartView),
    RestartStatus(RestartStatus),
    Upgrade(UpgradeView),
    Bypass(BypassStatus),
    Packets(PacketsView),
    Cluster(ClusterView),
    Transfer(TransferView),
    Membership(MembershipChange),
    Policy(PolicyView),
    Switch(SwitchView),
    Promotion(PromotionView),
    Features(Vec<FeatureView>),
    FeatureNodes(Vec<NodeCapabilities>),
    FeatureOrders(FeatureOrders),
    FeatureOperators(FeatureOperators),
    FeatureChecked(FeatureChecked),
    Rules(Vec<RuleView>),
    RuleState(Vec<RuleStateView>),
}

impl Reply {
    /// Appends the next page of a paginated reply.
    pub fn append(&mut self, page: Self) {
        match (self, page) {
            (Self::Firms(all), Self::Firms(page)) => all.extend(page),
            (Self::Sessions(all), Self::Sessions(page)) => all.extend(page),
            (Self::Instruments(all), Self::Instruments(page)) => all.extend(page),
            (Self::Positions(all), Self::Positions(page)) => all.extend(page),
            (Self::Accounts(all), Self::Accounts(page)) => all.extend(page),
            (Self::Statistics(all), Self::Statistics(page)) => all.extend(page),
            (Self::RuleState(all), Self::RuleState(page)) => all.extend(page),
            (Self::Bypass(all), Self::Bypass(page)) => all.sessions.extend(page.sessions),
            (Self::Definition(all), Self::Definition(page)) => {
                all.is_torn |= page.revision != all.revision;
                all.text += &page.text;
            }
            _ => {}
        }
    }

    /// Returns whether the client must repeat the command to complete it.
    pub fn is_in_progress(&self) -> bool {
        match self {
            Self::Membership(change) => change.state != ChangeState::Done,
            Self::Policy(change) => !change.done,
            _ => false,
        }
    }
}

/// The result of a command that appends records to the log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct CommandResult {
    /// At most 1,000 records, failures first if there are more.
    pub records: Vec<Applied>,
    /// The number of unlisted records, by outcome.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[cfg_attr(test, schemars(with = "BTreeMap<String, u64>"))]
    pub more_records: BTreeMap<RecordOutcome, u64>,
    /// For `apply_definition`: how the file differs from the venue before the command.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub difference: Option<Difference>,
    /// Text for the operator.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
    /// Whether the command has no effect until a second operator confirms it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub pending: bool,
    /// When the day will close; 0 if no time is set. For `close_day_in`, `keep_day` and commands that open a day.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub closes_at: Option<u64>,
    /// For `define_rule`: the number of the stored rule.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rule: Option<u32>,
    /// For a manual transfer: its outcome as a code. For its cancel: `canceled`, or `applied` if it came too late.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub transfer: Option<TransferOutcome>,
    /// For a manual transfer or its cancel: it was applied earlier, and this command has changed nothing. Its record
    /// counts as applied, and follows the earlier one in the log.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub repeated: bool,
    /// For a manual transfer: the first firm's balance shortly after the transfer, unless the query timed out or the
    /// request was a retry.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub balance: Option<BalanceView>,
}

impl From<Vec<Applied>> for CommandResult {
    fn from(records: Vec<Applied>) -> Self {
        Self { records, ..Self::default() }
    }
}

impl CommandResult {
    /// Lists at most [`ENTRIES_MAX`] records, and only counts the rest.
    pub fn bounded(mut self) -> Self {
        self.more_records = keep_first(&mut self.records, |record| record.outcome);
        self
    }

    /// The number of records with this outcome, listed or not.
    pub fn count(&self, outcome: RecordOutcome) -> u64 {
        let listed = self.records.iter().filter(|it| it.outcome == outcome);
        listed.count() as u64 + self.more_records.get(&outcome).unwrap_or(&0)
    }
}

/// Truncates a list, and counts what it drops. Failures are dropped last, because the operator must act on them.
fn keep_first<T>(entries: &mut Vec<T>, outcome: impl Fn(&T) -> RecordOutcome) -> BTreeMap<RecordOutcome, u64> {
    let mut dropped = BTreeMap::new();
    if entries.len() > ENTRIES_MAX {
        entries.sort_by_key(|entry| outcome(entry) == RecordOutcome::Applied);
        for entry in entries.drain(ENTRIES_MAX..) {
            *dropped.entry(outcome(&entry)).or_default() += 1;
        }
    }
    dropped
}

/// The result of one record of a command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Applied {
    /// The record's kind.
    pub kind: String,
    /// Its sequence in the log; 0 if unknown.
    pub sequence: u64,
    pub outcome: RecordOutcome,
    /// Why it was refused or reverted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// For a change of trading state: the instrument.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub symbol: Option<String>,
    /// For a record with a price or a quantity of an instrument that it does not define: the price decimals and the
    /// quantity exponent of that instrument.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub scale: Option<Vec<i8>>,
    /// For `kill`, `mass_cancel` and `close_day`: how many orders the record cancelled. Absent in the reply to a
    /// repeated command, and if their removal continues after the reply.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub orders_canceled: Option<u64>,
    /// The record's bytes in hexadecimal (journal-format.md).
    pub record: String,
}

/// The outcome of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum RecordOutcome {
    /// Committed under the acknowledgement policy, and applied.
    Applied,
    /// Committed, and refused as a whole by the state machine.
    Refused,
    /// Applied, and reverted before this reply by a guard or another operator. Only for `activate_feature`.
    Reverted,
    /// No result within five seconds; it may still take effect. `journal inspect --show records` shows the result.
    Unknown,
}
