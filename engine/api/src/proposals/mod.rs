//! Compares the configuration with the log, and proposes the missing definitions as records.
//!
//! The log is authoritative. Omitting an entry from the file deletes nothing, and an omitted field
//! keeps its logged value.

mod venue_state;

use crate::config::definition::{
    self, Entries, ScheduleTimes, milliseconds, padded, record, trimmed,
};
use crate::config::{Config, DayConfig, InstrumentConfig, SessionConfig};
use crate::day;
use lockstep_core::StateMachine;
use lockstep_core::inspect::Schedule;
use lockstep_record::Kind;
use lockstep_record::command::{
    DefineFirm, RetireInstrument, SetBounds, SetDayTimes, SetRiskBounds, SetSchedule,
};
use lockstep_runtime::notation;
use lockstep_runtime::task::at_once;
use std::collections::HashSet;
pub use venue_state::{VenueState, set_schedule};

/// The operator identity in records that are proposed from the configuration.
pub const OPERATOR: &str = "configuration";

/// A record that the node proposes to the log.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Proposal {
    pub record: Vec<u8>,
    /// Name of what it defines: a symbol, user, code or date.
    pub entry: String,
    /// What it changes in an existing entry, such as `static_collar 5% -> 6%`. Empty for a new entry.
    pub changes: Vec<String>,
}

impl Proposal {
    pub fn new(record: Vec<u8>) -> Self {
        Self {
            record,
            entry: String::new(),
            changes: Vec::new(),
        }
    }
}

/// The records that bring the log in line with the configuration, in dependency order.
pub fn proposals(config: &Config, machine: &StateMachine) -> Vec<Vec<u8>> {
    let explained = at_once(explained_proposals(config, machine)).into_iter();
    explained.map(|proposal| proposal.record).collect()
}

/// Like [`proposals`], with a description of what each record changes.
pub async fn explained_proposals(config: &Config, current: &impl VenueState) -> Vec<Proposal> {
    let mut all = capacity_proposals(config, current).await;
    for firm in &config.firms {
        let body = DefineFirm {
            firm: firm.id,
            code: padded(&firm.code),
        };
        if current.firm(firm.id).await != Some(body) {
            all.push(Proposal {
                entry: firm.code.clone(),
                ..Proposal::new(record(&body, &[], OPERATOR))
            });
        }
    }
    let mut sessions = Vec::new();
    for session in &config.sessions {
        sessions.extend(session_proposal(config, session, current).await);
    }
    all.extend(names_freed_first(sessions));
    for instrument in &config.instruments {
        all.extend(instrument_proposals(instrument, current).await);
    }
    let before = current.calendar().await;
    if before.as_ref() != Some(&config.day) {
        let before = before.as_ref().map(definition::entries);
        all.push(Proposal {
            record: config.day.record(OPERATOR),
            entry: "day".to_owned(),
            changes: changes(before, &definition::entries(&config.day)),
        });
    }
    all.extend(day_times_proposal(config, current).await);
    all
}

/// The records that raise the logged capacities to the configured ones.
pub async fn capacity_proposals(config: &Config, current: &impl VenueState) -> Vec<Proposal> {
    let mut all = Vec::new();
    let capacity = raised_capacity(config, &current.bounds().await);
    if capacity != current.bounds().await {
        all.push(Proposal::new(record(&capacity, &[], OPERATOR)));
    }
    let capacity = raised_risk_capacity(config, &current.risk_bounds().await);
    if capacity != current.risk_bounds().await {
        all.push(Proposal::new(record(&capacity, &[], OPERATOR)));
    }
    all
}

/// The differences between two definitions. Empty if there is no earlier one.
fn changes(before: Option<Entries>, after: &Entries) -> Vec<String> {
    before.map_or(Vec::new(), |before| definition::changes(&before, after))
}

/// The logged capacities, raised to the configured ones. Capacities never shrink, so lower
/// configured values are ignored.
fn raised_capacity(config: &Config, current: &SetBounds) -> SetBounds {
    let wanted = &config.capacity;
    SetBounds {
        open_orders_max: wanted.open_orders_max.max(current.open_orders_max),
        instruments_max: wanted.instruments_max.max(current.instruments_max),
        sessions_max: wanted.sessions_max.max(current.sessions_max),
        firms_max: wanted.firms_max.max(current.firms_max),
        price_levels_max: wanted.price_levels_max.max(current.price_levels_max),
        _reserved: [0; 12],
    }
}

/// The capacities for positions, trades and protections, raised to the configured ones.
fn raised_risk_capacity(config: &Config, current: &SetRiskBounds) -> SetRiskBounds {
    let wanted = &config.capacity;
    SetRiskBounds {
        positions_max: wanted.positions_max().max(current.positions_max),
        trades_max: wanted.trades_max.max(current.trades_max),
        protections_max: wanted.protections_max.max(current.protections_max),
        _reserved: [0; 4],
    }
}

/// A session's new definition, with its user before and afterwards.
struct SessionProposal {
    proposal: Proposal,
    before: Option<[u8; 6]>,
    after: [u8; 6],
}

/// Orders the definitions so that no two sessions share a user name, even between two records: the
/// session that releases a name comes first. A swap of two names has no valid order, and the state
/// machine refuses it.
fn names_freed_first(mut waiting: Vec<SessionProposal>) -> Vec<Proposal> {
    let renamed = waiting.iter().filter(|p| p.before != Some(p.after));
    let mut held: HashSet<[u8; 6]> = renamed.filter_map(|p| p.before).collect();
    let mut ordered = Vec::with_capacity(waiting.len());
    loop {
        let count = waiting.len();
        let (free, blocked): (Vec<_>, Vec<_>) = waiting.into_iter().partition(|p| {
            let is_free = !held.contains(&p.after);
            if let Some(before) = p.before.filter(|_| is_free) {
                held.remove(&before);
            }
            is_free
        });
        ordered.extend(free.into_iter().map(|p| p.proposal));
        waiting = blocked;
        if waiting.len() == count || waiting.is_empty() {
            break;
        }
    }
    ordered.extend(waiting.into_iter().map(|p| p.proposal));
    ordered
}

async fn session_proposal(
    config: &Config,
    session: &SessionConfig,
    current: &impl VenueState,
) -> Option<SessionProposal> {
    let before = current.session(session.id).await;
    let wanted = session.definition(before, &config.firms);
    (before != Some(wanted)).then(|| SessionProposal {
        proposal: Proposal {
            record: wanted.record(OPERATOR),
            entry: trimmed(&wanted.user),
            changes: before.map_or(Vec::new(), |before| wanted.changes_from(&before)),
        },
        before: before.map(|before| before.user),
        after: wanted.user,
    })
}

async fn instrument_proposals(
    instrument: &InstrumentConfig,
    current: &impl VenueState,
) -> Vec<Proposal> {
    let (id, symbol) = (instrument.id, padded(&instrument.symbol));
    let before = current.instrument(id).await;
    if current.is_retired(id).await {
        // A retired instrument cannot be changed. It is removed when the next day opens.
        return Vec::new();
    }
    if instrument.retired {
        let same = before.is_some_and(|before| before.symbol == symbol);
        let body = RetireInstrument {
            instrument: id,
            _reserved: [0; 4],
        };
        let retire = same.then(|| Proposal {
            entry: instrument.symbol.clone(),
            ..Proposal::new(record(&body, &[], OPERATOR))
        });
        return retire.into_iter().collect();
    }
    let mut records = Vec::new();
    // `Config::parse` has rejected entries for which this fails.
    if let Ok(wanted) = instrument.definition(before)
        && before != Some(wanted)
    {
        records.push(Proposal {
            record: wanted.record(OPERATOR),
            entry: instrument.symbol.clone(),
            changes: changes(before.map(|before| before.entries()), &wanted.entries()),
        });
    }
    if let Some(schedule) = instrument.schedule() {
        let body = set_schedule(id, &schedule);
        let without = set_schedule(id, &Schedule::NONE);
        let before = current.schedule(id).await;
        if before.unwrap_or(without) != body {
            records.push(Proposal {
                record: record(&body, &[], OPERATOR),
                entry: instrument.symbol.clone(),
                changes: changes(
                    before.map(|before| schedule_entries(&before)),
                    &schedule_entries(&body),
                ),
            });
        }
    }
    records
}

/// New times for the open day, if the calendar has changed. Other days get their times when they open.
async fn day_times_proposal(config: &Config, current: &impl VenueState) -> Option<Proposal> {
    let before = current.day_times().await?;
    let wanted = day::venue_day(&config.day, before.date)?.times;
    (before != wanted).then(|| Proposal {
        record: record(&wanted, &[], OPERATOR),
        entry: wanted.date.to_string(),
        changes: changes(Some(day_entries(&before)), &day_entries(&wanted)),
    })
}

/// Removes the open day's times from the proposals. They would move its close into the past, so its
/// closing auctions would never run.
pub fn remove_day_times(proposals: &mut Vec<Proposal>) {
    let kind = Kind::SET_DAY_TIMES.0.to_le_bytes();
    proposals.retain(|proposal| proposal.record.get(4..6) != Some(&kind));
}

fn day_entries(times: &SetDayTimes) -> Entries {
    let instant = |at_ns: u64| day::clock_text(&DayConfig::default(), at_ns);
    let evening = match times.evening_ms {
        u32::MAX => "never".to_owned(),
        ms => notation::clock_time(ms),
    };
    [
        ("time-of-day origin", instant(times.times_from)),
        (
            "evening time-of-day origin",
            instant(times.evening_times_from),
        ),
        ("evening session start", evening),
        ("early close by", milliseconds(times.early_ms)),
    ]
    .map(|(key, value)| (key.to_owned(), value))
    .into()
}

fn schedule_entries(body: &SetSchedule) -> Entries {
    let schedule = Schedule {
        times_ms: [
            body.pre_open_ms,
            body.opening_auction_ms,
            body.trading_ms,
            body.closing_auction_ms,
            body.closed_ms,
        ],
        random_end_ms: body.random_end_ms,
    };
    definition::entries(&ScheduleTimes::from(schedule))
}

#[cfg(test)]
mod tests;
