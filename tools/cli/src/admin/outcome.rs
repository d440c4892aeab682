//! Describes in words what an admin command has changed.
//!
//! The words come from the command, because the reply to a repeated command does not contain its record. Nothing is
//! described as done unless the node has applied it.

use super::table::{self, detail::labelled};
use crate::journal::print::fields;
use crate::output::counted;
use clap::ValueEnum;
use lockstep_admin_api::protocol::{
    AdminCommand, Applied, BalanceView, CommandResult, DefineSession, Disable, IdOrName, MassCancel, RecordOutcome,
    SetBypass, SetLimits, SetProtection, State, TransferFunds,
};
use lockstep_record::Record;
use lockstep_runtime::notation::utc::Utc;
use lockstep_runtime::notation::{Decimal, duration, escaped};
use serde::Serialize;

/// Finds the names of the sessions and firms that an operator has specified by id.
pub trait Names {
    fn user(&mut self, session: u32) -> Option<String>;
    fn code(&mut self, firm: u32) -> Option<String>;
}

/// The output of a command that appends records. `names` is used only if one was applied.
pub fn describe(command: &AdminCommand, result: &CommandResult, names: &mut impl Names) -> String {
    let count = result.count(RecordOutcome::Applied);
    // The last record completes a command, except that each instrument's state changes independently.
    let mut records = result.records.iter().rev();
    let last = records.find(|it| it.outcome == RecordOutcome::Applied || it.symbol.is_none());
    let effect = match last {
        Some(last) if last.outcome != RecordOutcome::Applied => None,
        Some(last) => Effect { last, count, is_repeated: result.repeated, names }.of(command),
        // Only failures are listed.
        None => (count != 0).then(|| format!("the state of {} is changed", counted(count, "instrument"))),
    };
    text(effect, result)
}

/// The `effect` of the applied records, then a line for each other record, and the node's notes.
pub fn text(effect: Option<String>, result: &CommandResult) -> String {
    let (applied, failed): (Vec<_>, Vec<_>) =
        result.records.iter().partition(|it| it.outcome == RecordOutcome::Applied);
    let mut lines = Vec::new();
    if let Some(effect) = effect.filter(|_| result.count(RecordOutcome::Applied) != 0) {
        let last = applied.last().filter(|_| result.more_records.is_empty());
        lines.push(effect + &last.map_or_else(String::new, |last| position(last)));
    }
    lines.extend(failed.into_iter().map(|record| failure(record, result.pending)));
    for (outcome, count) in result.more_records.iter().filter(|(outcome, _)| **outcome != RecordOutcome::Applied) {
        lines.push(format!("{} for {count} more, which are not listed", table::outcome(*outcome)));
    }
    lines.extend(result.balance.as_ref().map(|BalanceView { asset, total, available, .. }| {
        format!("the balance is {total} {asset}, of which {available} is available")
    }));
    match result.closes_at {
        None if result.records.is_empty() => lines.push("no changes".to_owned()),
        None => {}
        Some(0) => lines.push("the day stays open until an operator closes it, or until its end".to_owned()),
        Some(at) => lines.push(format!("the day closes at {}", Utc(at))),
    }
    lines.iter().chain(&result.notes).map(|line| format!("{}\n", escaped(line))).collect()
}

/// The line before the state of kernel bypass.
pub fn bypass(set: &SetBypass, names: &mut impl Names) -> String {
    let user = set.session.as_ref().map(|session| name(session, |id| names.user(id)));
    let scope = user.map_or("all sessions".to_owned(), |user| format!("session {}", escaped(&user)));
    format!("kernel bypass is {} for {scope}\n", if set.permitted { "permitted" } else { "off" })
}

fn failure(record: &Applied, is_pending: bool) -> String {
    let subject = record.symbol.as_ref().map_or_else(String::new, |symbol| format!(" for {symbol}"));
    let why = record.reason.as_deref().unwrap_or("the command may still take effect");
    let outcome = if is_pending { "pending" } else { table::outcome(record.outcome) };
    format!("{outcome}{subject}: {why}{}", position(record))
}

fn position(record: &Applied) -> String {
    match record.sequence {
        0 => String::new(),
        // An earlier attempt has executed the command, and the state may have changed since.
        sequence if record.record.is_empty() => format!(" (as of sequence {sequence})"),
        sequence => format!(" (sequence {sequence})"),
    }
}

struct Effect<'a, N> {
    /// The last of the `count` applied records.
    last: &'a Applied,
    count: u64,
    /// See [`CommandResult::repeated`].
    is_repeated: bool,
    names: &'a mut N,
}

impl<N: Names> Effect<'_, N> {
    /// `None` for a command that has another reply than a list of records, or its own output.
    fn of(&mut self, command: &AdminCommand) -> Option<String> {
        use AdminCommand as C;
        let cancelled = match self.last.orders_canceled {
            Some(count) => format!("; {} cancelled", counted(count, "order")),
            None if matches!(command, C::Kill(_) | C::MassCancel(_)) && !self.is_repeated => {
                "; the orders can no longer trade, but stay listed and keep their holds until they are removed"
                    .to_owned()
            }
            None => String::new(),
        };
        Some(match command {
            C::OpenDay(_) if self.last.kind == "day_roll" => {
                format!("the venue has rolled to {}, and the day orders have expired", self.day())
            }
            C::OpenDay(_) => format!("{} is open", self.day()),
            C::ReopenDay => match self.field("session_name") {
                Some(name) => format!("{} is open again, as trading session {name}", self.day()),
                None => "the trading day is open again".to_owned(),
            },
            C::CloseDay => format!("the trading day is closed{cancelled}"),
            C::CloseDayIn(_) => "the close is scheduled; `keep-day` cancels it".to_owned(),
            C::KeepDay => "the scheduled close is cancelled".to_owned(),
            C::Halt(which) => self.state(which.symbol.as_deref(), State::Halted),
            C::Resume(which) => self.state(which.symbol.as_deref(), State::Trading),
            C::Close(which) => self.state(which.symbol.as_deref(), State::Closed),
            C::SetState(set) => self.state(set.symbol.as_deref(), set.state),
            C::StartAuction(start) => {
                let kind = value_name(&start.auction);
                let length = milliseconds(start.duration_ms.into());
                let random_end = match start.random_end_ms {
                    0 => String::new(),
                    ms => format!(" and up to {} more", milliseconds(ms.into())),
                };
                format!("the {kind} auction of {} has started, and lasts {length}{random_end}", upper(&start.symbol))
            }
            C::SetSchedule(set) if set.none => format!("{} has no schedule", upper(&set.symbol)),
            C::SetSchedule(set) => {
                format!("the schedule of {} is set{}", upper(&set.symbol), listed(&settings(&set.schedule)))
            }
            C::SetReferencePrice(set) => match set.price.0 {
                Some(price) => {
                    let cancelled = if self.last.orders_canceled == Some(0) { "" } else { &cancelled };
                    format!("the reference price of {} is {price}{cancelled}", upper(&set.symbol))
                }
                None => format!("{} has no reference price", upper(&set.symbol)),
            },
            C::RetireInstrument(retire) => {
                format!("{} is delisted, and its open orders have expired", upper(&retire.symbol))
            }
            C::SettleInstrument(settle) => format!("{} is settled at {}", upper(&settle.symbol), settle.price),
            C::DefineFirm(define) => format!("firm {} is defined", upper(&define.code)),
            C::DefineSession(define) => self.session_definition(define),
            C::DefineInstrument(define) => {
                let symbol = self.field("symbol").or_else(|| define.symbol.as_deref().map(upper));
                let subject = symbol.map_or("the instrument".to_owned(), |symbol| format!("instrument {symbol}"));
                format!("{subject} is defined{}", listed(&settings(&define.fields)))
            }
            C::Disable(Disable { duration_ms: Some(ms), .. }) => {
                format!("the venue is cancel-only for {}", milliseconds(*ms))
            }
            C::Disable(it) => {
                format!("order entry is disabled for {}; open orders stay", self.scope(&it.session, &it.firm))
            }
            C::Kill(it) => {
                format!("order entry is disabled for {} until `enable`{cancelled}", self.scope(&it.session, &it.firm))
            }
            C::Enable(it) => format!("order entry is enabled for {}", self.scope(&it.session, &it.firm)),
            C::DisconnectSession(it) => format!("{} is disconnected", self.session(&it.session)),
            C::MassCancel(cancel) => format!("mass cancel for {} is done{cancelled}", self.filters(cancel)),
            C::CancelOrder(it) => format!("order {} of {} is cancelled", it.user_ref, self.session(&it.session)),
            C::BreakTrade(trade) => format!("trade {} is broken, and both sides are notified", trade.match_number),
            C::SetLimits(set) => {
                let limits = settings(&SetLimits { session: None, firm: None, ..set.clone() });
                format!("the limits of {} are changed{}", self.scope(&set.session, &set.firm), listed(&limits))
            }
            C::SetRate(set) => match set.rate.0 {
                Some(rate) => format!("the rate of {} is {rate}", upper(&set.currency)),
                None => format!("{} has no rate", upper(&set.currency)),
            },
            C::SetThrottle(set) if set.messages_max == 0 => format!("{} has no throttle", self.session(&set.session)),
            C::SetThrottle(set) => {
                let requests = counted(set.messages_max.into(), "request");
                format!("{} is limited to {requests} per {}", self.session(&set.session), duration(set.window_ns))
            }
            C::SetProtection(set) => self.protection_limits(set),
            C::ResetProtection(reset) => format!("{} is reset", self.protection(&reset.session, reset.group_id)),
            C::SetPosition(set) => {
                let firm = self.firm(&set.firm);
                let symbol = upper(&set.symbol);
                format!("the position of {firm} in {symbol} is {}, excluding today's trades", set.position)
            }
            C::Deposit(transfer) => self.transfer("deposit", transfer, "credited to"),
            C::Withdraw(transfer) => self.transfer("withdrawal", transfer, "debited from"),
            C::TransferBetween(it) => {
                let from = self.account(&it.from);
                let to = self.account(&it.to);
                self.moved(
                    &format!("transfer {}: {} {}", it.id, it.amount, upper(&it.asset)),
                    &format!("moved from {from} to {to}"),
                )
            }
            C::BookDifference(it) => {
                let account = self.account(&it.firm);
                let booking = format!("booking {}: {} {}", it.id, it.amount, upper(&it.asset));
                self.moved(&booking, &format!("booked for {account}"))
            }
            C::CancelTransfer(cancel) => {
                let account = self.account(&cancel.firm);
                self.moved(&format!("transfer {} of {account}", cancel.id), "cancelled")
            }
            C::SetPrecision(set) => {
                format!(
                    "deposits and withdrawals of {} have at most {} decimal places",
                    upper(&set.asset),
                    set.decimals
                )
            }
            C::SetGrace(set) if set.grace_ns == 0 => "the grace period lasts until the next day opens".to_owned(),
            C::SetGrace(set) => format!("the grace period is {}", duration(set.grace_ns)),
            C::SetCapacity(set) => format!("the capacities are set{}", listed(&settings(set))),
            C::SetProtocolLevel(set) => format!("{} has protocol level {}", self.session(&set.session), set.level),
            C::ApplyDefinition(_)
            | C::Transfers(_)
            | C::UploadDefinition(_)
            | C::ExportDefinition
            | C::SetBypass(_)
            | C::CapturePackets
            | C::TakeSnapshot
            | C::RestartNode(_)
            | C::ReportUpgrade(_)
            | C::TakeRestartTurn(_)
            | C::ReturnRestartTurn(_) => return None,
        })
    }

    fn state(&self, symbol: Option<&str>, state: State) -> String {
        let subject = match (self.count, self.last.symbol.clone().or_else(|| symbol.map(upper))) {
            (1, Some(symbol)) => format!("{symbol} is"),
            // The reply to a repeated command has only its last record.
            (1, None) => "the instruments are".to_owned(),
            (count, _) => format!("{count} instruments are"),
        };
        let state = match state {
            State::Trading => "trading",
            State::Halted => "halted",
            State::Closed => "closed",
            State::PreOpen => "in pre-open",
            State::OpeningAuction => "in an opening auction",
            State::VolatilityAuction => "in a volatility auction",
            State::ClosingAuction => "in a closing auction",
        };
        format!("{subject} {state}")
    }

    fn transfer(&mut self, noun: &str, transfer: &TransferFunds, verb: &str) -> String {
        let account = self.account(&transfer.firm);
        let what = format!("{noun} {}: {} {}", transfer.id, transfer.amount, upper(&transfer.asset));
        self.moved(&what, &format!("{verb} {account}"))
    }

    fn moved(&self, what: &str, how: &str) -> String {
        if self.is_repeated {
            format!("{what} was already {how}; nothing was changed")
        } else {
            format!("{what} is {how}")
        }
    }

    fn account(&mut self, firm: &IdOrName) -> String {
        if firm.is_fee_account() { "the fee account".to_owned() } else { self.firm(firm) }
    }

    fn day(&self) -> String {
        self.field("date").map_or("a new trading day".to_owned(), |date| format!("trading day {date}"))
    }

    fn session_definition(&mut self, define: &DefineSession) -> String {
        let mut given = Vec::from_iter(define.firm.as_ref().map(|firm| self.firm(firm)));
        let password = define.password_argon2id.as_ref();
        given
            .extend(password.map(|it| if it.expose() == "none" { "no password" } else { "a new password" }.to_owned()));
        let permitted_firms = define.permitted_firms.clone();
        given.extend(settings(&DefineSession { permitted_firms, ..DefineSession::default() }));
        given.extend(settings(&define.fields));
        let session = define.user.clone().map_or(IdOrName::Id(define.id.unwrap_or(0)), IdOrName::Name);
        format!("{} is defined{}", self.session(&session), listed(&given))
    }

    fn filters(&mut self, cancel: &MassCancel) -> String {
        let filters = [
            cancel.session.as_ref().map(|session| self.session(session)),
            cancel.firm.as_ref().map(|firm| self.firm(firm)),
            cancel.symbol.as_ref().map(|symbol| format!("instrument {}", upper(symbol))),
            cancel.side.map(|side| format!("side {side}")),
            cancel.group_id.map(|group| format!("group {group}")),
            cancel.all.then(|| "the venue".to_owned()),
        ];
        filters.into_iter().flatten().collect::<Vec<_>>().join(", ")
    }

    fn protection_limits(&mut self, set: &SetProtection) -> String {
        let executions = (set.executions_max != 0).then(|| counted(set.executions_max.into(), "execution"));
        let quantity = (set.quantity_max != Decimal::ZERO).then(|| format!("a quantity of {}", set.quantity_max));
        let limits: Vec<_> = executions.into_iter().chain(quantity).collect();
        let protection = self.protection(&set.session, set.group_id);
        if limits.is_empty() {
            return format!("{protection} is removed");
        }
        format!("{protection} is set to {} per {}", limits.join(" or "), duration(set.window_ns))
    }

    fn protection(&mut self, session: &IdOrName, group_id: Option<u16>) -> String {
        let group = group_id.map_or_else(String::new, |group| format!("group {group} of "));
        format!("the market-maker protection of {group}{}", self.session(session))
    }

    fn scope(&mut self, session: &Option<IdOrName>, firm: &Option<IdOrName>) -> String {
        match (session, firm) {
            (Some(session), _) => self.session(session),
            (None, Some(firm)) => self.firm(firm),
            (None, None) => "the venue".to_owned(),
        }
    }

    fn session(&mut self, session: &IdOrName) -> String {
        format!("session {}", name(session, |id| self.names.user(id)))
    }

    fn firm(&mut self, firm: &IdOrName) -> String {
        format!("firm {}", name(firm, |id| self.names.code(id)))
    }

    /// A field of the record, for a value that the node has chosen.
    fn field(&self, name: &str) -> Option<String> {
        let bytes = hex::decode(&self.last.record).ok()?;
        // The parser needs memory aligned to 8 bytes.
        let mut buffer = vec![0u8; bytes.len() + 8];
        let at = buffer.as_ptr().align_offset(8);
        let aligned = &mut buffer[at..at + bytes.len()];
        aligned.copy_from_slice(&bytes);
        let (record, _) = Record::parse(aligned).ok()?;
        let (_, value) = fields::body(&record)?.into_iter().find(|(field, _)| *field == name)?;
        Some(value.as_str().map_or_else(|| value.to_string(), str::to_owned))
    }
}

fn name(which: &IdOrName, find: impl FnOnce(u32) -> Option<String>) -> String {
    match which {
        IdOrName::Id(id) => find(*id).unwrap_or_else(|| id.to_string()),
        IdOrName::Name(name) => upper(name),
    }
}

/// Commands accept names in any case.
fn upper(name: &str) -> String {
    name.to_ascii_uppercase()
}

fn value_name(value: &impl ValueEnum) -> String {
    value.to_possible_value().map_or_else(String::new, |it| it.get_name().to_owned())
}

fn milliseconds(ms: u64) -> String {
    duration(ms.saturating_mul(1_000_000))
}

/// The fields that are set, such as `tick size 0.01`.
fn settings(fields: &impl Serialize) -> Vec<String> {
    labelled(fields).into_iter().map(|(label, value)| format!("{label} {value}")).collect()
}

fn listed(settings: &[String]) -> String {
    if settings.is_empty() { String::new() } else { format!(": {}", settings.join(", ")) }
}

#[cfg(test)]
mod tests;
