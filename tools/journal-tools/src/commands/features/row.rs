//! The lines of `lockstep feature history`, as text and as JSON.

use lockstep_core::{AT_DAY_OPEN, Feature, Guard, Guarded, Since};
use lockstep_record::event::{FeatureChange, Refusal};
use lockstep_record::{InstrumentId, Timestamp};
use lockstep_runtime::notation::utc::Utc;
use lockstep_runtime::notation::{duration, escaped, feature_value};
use serde_json::{Value, json};

const DROPPED: &str = "dropped";

pub enum Row {
    Change(Change),
    Request(Request),
}

/// One change, or a value that was set before the start of the available log.
pub struct Change {
    pub sequence: u64,
    pub timestamp: u64,
    pub feature: &'static Feature,
    /// The instrument for which it changed; 0 = the whole venue.
    pub instrument: InstrumentId,
    pub symbol: Option<String>,
    /// The name of the order rule that the feature has or had.
    pub rule_name: Option<String>,
    /// `None`: before the beginning of the log.
    pub before: Option<u64>,
    pub after: u64,
    /// `activated`, `reverted`, `planned` …, or `active` at the log's beginning.
    pub event: &'static str,
    pub planned_for: Option<Timestamp>,
    /// The dropped planned value, and the operator who planned it.
    pub dropped: Option<(u64, String)>,
    /// Why a planned change was rejected when it became due.
    pub refusal: Option<Refusal>,
    /// The operator who issued the command or planned the change.
    pub operator: String,
    pub guards: Vec<Guard>,
}

/// An event of the two-operator rule: a pending change, or a change of the rule itself. Also new values for the
/// fields of an order rule.
pub struct Request {
    pub sequence: u64,
    pub timestamp: u64,
    pub feature: Option<&'static Feature>,
    pub event: String,
    pub operator: String,
}

pub fn event(why: FeatureChange) -> &'static str {
    match why {
        FeatureChange::Activated => "activated",
        FeatureChange::Reverted => "reverted",
        FeatureChange::Planned => "planned",
        FeatureChange::Dropped => DROPPED,
        FeatureChange::Guarded => "reverted by its guard",
        FeatureChange::Warned => "exceeded its guard (warning only)",
        FeatureChange::Finalised => "made final",
        FeatureChange::Retired => "ended with its instrument",
    }
}

pub fn value(feature: &Feature, value: u64) -> String {
    feature_value(feature, value).to_string()
}

/// Formats a guard in command-line syntax.
fn guard(guard: &Guard) -> String {
    let event = match (guard.counts, guard.reason) {
        (Guarded::Rejects, 0) => "rejects".to_owned(),
        (Guarded::Rejects, code) => format!("reject-0x{code:02X}"),
        (Guarded::CollarCancels, _) => "collar-cancels".to_owned(),
        (Guarded::VolatilityAuctions, _) => "volatility-auctions".to_owned(),
        (Guarded::TradesThrough, _) => "trades-through".to_owned(),
    };
    let most = guard.most;
    let firms = guard.firms;
    let [window, lifetime] = [guard.window, guard.lifetime].map(duration);
    let warn = if guard.warn_only { ",warn" } else { "" };
    format!("{event}={most}/{window},firms={firms},for={lifetime}{warn}")
}

fn time(at: Timestamp) -> String {
    match at {
        AT_DAY_OPEN => "day-open".to_owned(),
        at => Utc(at.0).to_string(),
    }
}

/// Formats the scheduled time. Empty for an immediate change.
pub fn planned(at: Option<Timestamp>) -> String {
    at.map_or_else(String::new, |at| format!(" at {}", time(at)))
}

/// Formats the instrument. Empty for the whole venue.
pub fn scope(instrument: InstrumentId, symbol: Option<&str>) -> String {
    match (instrument.0, symbol) {
        (0, _) => String::new(),
        (id, None) => format!(" for instrument {id}"),
        (id, Some(symbol)) => format!(" for {} (instrument {id})", escaped(symbol)),
    }
}

pub fn guarded(guards: &[Guard]) -> String {
    let guards: Vec<_> = guards.iter().map(guard).collect();
    match &guards[..] {
        [] => String::new(),
        guards => format!(", guarded by {}", guards.join(" ")),
    }
}

fn by(line: String, operator: &str) -> String {
    match operator {
        "" => line,
        operator => format!("{line}  by {}", escaped(operator)),
    }
}

impl Row {
    pub fn sequence(&self) -> u64 {
        match self {
            Self::Change(change) => change.sequence,
            Self::Request(request) => request.sequence,
        }
    }

    pub fn to_json(&self) -> Value {
        match self {
            Self::Change(change) => change.to_json(),
            Self::Request(request) => json!({
                "sequence": request.sequence,
                "timestamp": request.timestamp,
                "feature": request.feature.map(|feature| feature.name),
                "event": request.event,
                "operator": request.operator,
            }),
        }
    }

    pub fn to_text(&self) -> String {
        match self {
            Self::Change(change) => change.to_text(),
            Self::Request(request) => {
                let name = request.feature.map_or("operators", |feature| feature.name);
                let at = Utc(request.timestamp);
                let sequence = request.sequence;
                let line = format!("{at}  record {sequence}  {name}: {}", request.event);
                by(line, &request.operator)
            }
        }
    }
}

impl Change {
    pub fn before_the_log(feature: &'static Feature, after: u64, event: &'static str, since: Since) -> Self {
        Self {
            sequence: since.sequence.0,
            timestamp: since.timestamp.0,
            feature,
            instrument: InstrumentId(0),
            symbol: None,
            rule_name: None,
            before: None,
            after,
            event,
            planned_for: None,
            dropped: None,
            refusal: None,
            operator: String::new(),
            guards: Vec::new(),
        }
    }

    fn to_json(&self) -> Value {
        let text = |number| value(self.feature, number);
        let dropped = self.dropped.as_ref();
        json!({
            "sequence": self.sequence,
            "timestamp": self.timestamp,
            "feature": self.feature.name,
            "instrument": (self.instrument.0 != 0).then_some(self.instrument.0),
            "symbol": self.symbol,
            "rule_name": self.rule_name,
            "event": self.event,
            "before": self.before.map(text),
            "after": text(self.after),
            "planned_for": self.planned_for.map(time),
            "dropped": dropped.map(|(value, _)| text(*value)),
            "planned_by": dropped.map(|(_, operator)| operator),
            "reason": self.refusal.map(Refusal::text),
            "operator": self.operator,
            "guards": self.guards.iter().map(guard).collect::<Vec<_>>(),
        })
    }

    fn to_text(&self) -> String {
        let text = |number| value(self.feature, number);
        let change = match self.before {
            Some(before) if self.event == DROPPED => {
                let planned = self.dropped.as_ref().map(|(value, operator)| {
                    let planned = format!("{} was planned", text(*value));
                    by(planned, operator).replace("  by ", " by ") + "; "
                });
                let why = self.refusal.map(|why| format!(", because {}", why.text()));
                let [planned, why] = [planned, why].map(Option::unwrap_or_default);
                format!("{planned}it stays {}{why}", text(before))
            }
            Some(before) => format!("{} -> {}", text(before), text(self.after)),
            None => format!("{}, set before the available log", text(self.after)),
        };
        let at = Utc(self.timestamp);
        let rule = self.rule_name.as_ref().map_or_else(String::new, |rule| format!(" ({rule})"));
        let name = format!("{}{rule}", self.feature.name);
        let planned = planned(self.planned_for);
        let guards = guarded(&self.guards);
        let scope = scope(self.instrument, self.symbol.as_deref());
        let line = format!("{at}  record {}  {name}{scope} {}: {change}{planned}{guards}", self.sequence, self.event);
        by(line, &self.operator)
    }
}
