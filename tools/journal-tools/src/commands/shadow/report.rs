//! What a shadow has compared, and whether that is enough to pass. `upgrade` reads its JSON, also from another release.

use lockstep_runtime::fatal::{ExitCode, Fatal};
use lockstep_storage::snapshot::MessageTypes;
use lockstep_wire::itch;
use lockstep_wire::ouch::outbound;
use serde::{Deserialize, Serialize};
use std::fmt;

/// A comparison that has found no difference.
#[derive(Debug, Serialize, Deserialize)]
pub struct Report {
    /// The replay began after this batch.
    pub from_index: u64,
    pub to_index: u64,
    /// The releases that the node ran meanwhile.
    pub releases: Vec<String>,
    pub checksums: Vec<Compared>,
    pub coverage: Coverage,
    /// The sample requests that order entry has turned into the expected records. Absent in release 0.3.0.
    #[serde(default)]
    pub requests: Option<u64>,
    /// Absent in release 0.3.0.
    #[serde(default)]
    pub way_back: Option<WayBack>,
}

/// Whether the running release could continue from a snapshot of this binary.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum WayBack {
    /// The running release has loaded the snapshot after [`Report::to_index`], and its own replay gives the same state
    /// hash.
    Proven { speed: ReplaySpeed },
    /// This process cannot execute the running release, for this reason.
    NotChecked(String),
}

/// Each binary has replayed the same records once, one after the other.
#[derive(Debug, Serialize, Deserialize)]
pub struct ReplaySpeed {
    pub records: u64,
    pub records_per_second: u64,
    pub running_records_per_second: u64,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct Coverage {
    /// The trading days that have ended, oldest first. The stream checksum covers the current one.
    pub past_days: Vec<Days>,
    /// The message types that the venue can send, but that are in none of the compared output.
    pub unseen_ouch: Vec<String>,
    pub unseen_itch: Vec<String>,
}

/// Consecutive trading days with the same outcome, by the names of their stream directories.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Days {
    pub first: String,
    pub last: String,
    pub count: u64,
    /// The OUCH messages that this binary has encoded, and that were compared.
    pub messages: u64,
    pub not_compared: Option<String>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct Compared {
    pub name: String,
    /// Whether the node calculates this checksum.
    #[serde(rename = "enabled")]
    pub is_enabled: bool,
    /// The number of batches after which it was compared, and the last of them.
    pub samples: u64,
    pub last_index: u64,
    /// The accepted orders that those samples cover. For the stream checksum, those of the compared past days count
    /// too.
    pub orders: u64,
    /// Why there is no sample.
    pub not_compared: Option<String>,
}

impl Report {
    /// Fails unless every checksum of the node covers an order, or with `allows_idle` unless any was compared.
    pub fn passed(self, allows_idle: bool) -> Result<Self, Fatal> {
        let idle = self.titles(|it| it.is_enabled && it.orders == 0);
        let what = if self.checksums.iter().all(|it| it.samples == 0) {
            "not passed: no checksum was compared; run the command again".to_owned()
        } else if !idle.is_empty() && !allows_idle {
            format!(
                "not passed: no order was compared for the {idle}, up to batch {}. Repeat this while orders arrive, or accept \
                 it with --allow-idle",
                self.to_index
            )
        } else {
            return Ok(self);
        };
        Err(Fatal::new(ExitCode::CheckFailed, what))
    }

    fn titles(&self, is_wanted: impl Fn(&&Compared) -> bool) -> String {
        Vec::from_iter(self.checksums.iter().filter(is_wanted).map(|it| title(&it.name))).join(", ")
    }
}

impl Coverage {
    /// The arguments after `past_days` are the types that were compared.
    pub(super) fn new(past_days: Vec<Days>, ouch: MessageTypes, itch: MessageTypes) -> Self {
        let unseen = |names: &[(u8, &str)], seen: MessageTypes| {
            let unseen = names.iter().filter(|&&(message_type, _)| !seen.contains(message_type));
            Vec::from_iter(unseen.map(|&(_, name)| name.to_owned()))
        };
        Self { past_days, unseen_ouch: unseen(OUCH_SENT, ouch), unseen_itch: unseen(ITCH_SENT, itch) }
    }
}

/// Lists the type and the name of each message.
macro_rules! named {
    ($module:ident: $($name:ident)*) => { &[$( ($module::$name::TYPE, stringify!($name)), )*] };
}

/// The messages that the venue can send. The protocols define more.
pub(super) const OUCH_SENT: &[(u8, &str)] = named!(outbound:
    SystemEvent Accepted Replaced Canceled SelfMatchCanceled Executed BrokenTrade Rejected PriorityUpdate Modified Restated
    MassCancelResponse DisableResponse EnableResponse AccountQueryResponse OpenOrder TradingTerms SessionTerms Balance
    FirmSession
);
const ITCH_SENT: &[(u8, &str)] = named!(itch:
    SystemEvent StockDirectory TradingAction AddOrder OrderExecuted OrderExecutedWithPrice OrderCancel OrderDelete
    OrderReplace Trade CrossTrade BrokenTrade NetOrderImbalance
);

impl fmt::Display for Coverage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for Days { first, last, count, messages, not_compared } in &self.past_days {
            let days = if *count == 1 { first.clone() } else { format!("{first} to {last} ({count} days)") };
            match not_compared {
                Some(why) => writeln!(f, "past OUCH        NOT COMPARED on {days}: {why}")?,
                None => writeln!(f, "past OUCH        equal for {messages} messages on {days}")?,
            }
        }
        for (protocol, unseen) in [("OUCH", &self.unseen_ouch), ("ITCH", &self.unseen_itch)] {
            if !unseen.is_empty() {
                writeln!(f, "unseen {protocol}      {}", unseen.join(", "))?;
            }
        }
        Ok(())
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for Compared { name, samples, last_index, orders, not_compared, .. } in &self.checksums {
            write!(f, "{:<16} ", title(name))?;
            match not_compared {
                Some(why) => writeln!(f, "NOT COMPARED: {why}")?,
                None => writeln!(f, "equal for {orders} orders, in {samples} samples up to batch {last_index}")?,
            }
        }
        self.coverage.fmt(f)?;
        let from = self.from_index;
        let to = self.to_index;
        let releases = self.releases.join(", ");
        if let Some(count) = self.requests {
            writeln!(f, "order entry      equal for {count} sample requests, directly and through a gateway")?;
        }
        match &self.way_back {
            Some(WayBack::Proven {
                speed: ReplaySpeed { records, records_per_second, running_records_per_second },
            }) => {
                writeln!(
                    f,
                    "way back         the running release loads this binary's snapshot, and has the same state"
                )?;
                writeln!(
                    f,
                    "replay speed     {records_per_second} records/s; the running release: {running_records_per_second} (over {records} records)"
                )?;
            }
            Some(WayBack::NotChecked(why)) => writeln!(f, "way back         NOT CHECKED, nor the replay speed: {why}")?,
            None => {}
        }
        write!(f, "passed: no difference from release {releases} between batches {from} and {to}")?;
        let days = self.coverage.past_days.iter();
        let missed: u64 = days.filter(|it| it.not_compared.is_some()).map(|it| it.count).sum();
        let idle = self.titles(|it| it.orders == 0);
        if !idle.is_empty() {
            write!(f, ", but no order was compared for the {idle}")?;
        }
        if missed != 0 {
            write!(f, "; past days not compared: {missed}")?;
        }
        writeln!(f)
    }
}

/// The name of a checksum in a sentence.
pub(super) fn title(name: &str) -> String {
    if name == "digest" { name.to_owned() } else { format!("{name} checksum") }
}
