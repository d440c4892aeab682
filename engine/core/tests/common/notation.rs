//! Formats events in the notation of scenario scripts.

use super::*;
use lockstep_record::Quantity;
use std::fmt;

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).trim().to_string()
}

impl fmt::Display for Output {
    /// One readable line, without times and stream numbers.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Output::Event { session, message, .. } => write!(f, "{session}: {message}"),
            Output::Control(control) => write!(f, "-: {}", control_line(control)),
        }
    }
}

fn control_line(control: &Control) -> String {
    match control {
        Control::LoginAccepted { session, epoch, first_number, next_number, .. } => {
            format!("login of {session} accepted, connection {epoch}, from {first_number}, next {next_number}")
        }
        Control::LoginRejected { connection, reason, .. } => {
            format!("login on connection {connection} rejected {}", *reason as u8 as char)
        }
        Control::ConnectionEnded { session, why, .. } => match why {
            ConnectionEnd::Superseded => format!("connection of {session} ended by a newer login"),
            ConnectionEnd::Logout => format!("connection of {session} ended by its logout"),
            ConnectionEnd::Operator => format!("connection of {session} ended by an operator"),
            ConnectionEnd::Resumed => format!("link of {session} ended by a resume"),
        },
        Control::Resumed { session, epoch, first_number, requests, .. } => {
            format!("{session} resumed, connection {epoch}, from {first_number}, after {requests} requests")
        }
        Control::ResumeRefused { reason, .. } => format!("resume refused: {reason:?}"),
        Control::RequestsConfirmed { token, requests, .. } => format!("token {token}: {requests} requests"),
        Control::CancelOnly { until } if until.0 == 0 => "cancel-only ended".into(),
        Control::CancelOnly { .. } => "cancel-only".into(),
        Control::DayOpened { date, .. } => format!("day {date} opened"),
        Control::DayRolled { date, .. } => format!("day rolled to {date}"),
        Control::DayClosed { .. } => "day closed".into(),
        Control::OperatorResult { request, refusal, .. } => format!("operator's request {request}: {refusal:?}"),
        Control::FeatureChanged { feature, instrument, before, after, at, why, refusal } => {
            let at = if at.0 == 0 { String::new() } else { format!(" {at}") };
            let why = *why as u8 as char;
            let of = match instrument.0 {
                0 => String::new(),
                id => format!(" of {id}"),
            };
            let refusal = refusal.map_or(String::new(), |why| format!(" {why:?}"));
            format!("feature {feature}{of}: {before} -> {after} {why}{at}{refusal}")
        }
        Control::InstrumentState { instrument, state } => {
            format!("{instrument} is {}", *state as char)
        }
        Control::Indication { instrument, price, quantity, imbalance, imbalance_side } => {
            format!("{instrument} would trade {quantity} @{price}, {imbalance} {} over", *imbalance_side as char)
        }
        Control::InstrumentExpired { instrument } => format!("{instrument} expired"),
        Control::InstrumentSettled { instrument, price } => {
            format!("{instrument} settled @{price}")
        }
        Control::TradeSettled(Settlement { match_number, base, quote, .. }) => {
            let pays = |it: &Payment| format!("firm {} pays {} {}", it.payer.0, it.amount, it.asset);
            format!("match {match_number}: {}, {}", pays(base), pays(quote))
        }
        Control::TransferReported(Transferred { terms, .. }) => format!("transfer {} is reported", terms.id),
        Control::Transferred(Transferred { terms, refusal: Some(why), .. }) => {
            format!("transfer {} is refused: {why:?}", terms.id)
        }
        Control::Transferred(Transferred { terms, total, .. }) => {
            format!("transfer {} leaves firm {} with {total} {}", terms.id, terms.firm.0, terms.asset)
        }
        Control::Uncrossed { instrument, price, quantity, cross_type, scale: _ } => {
            format!("{instrument} uncrossed {quantity} @{price} {}", *cross_type as char)
        }
    }
}

pub(super) fn user_ref(u: UserRef) -> String {
    if u.index == 0 { format!("#{}", u.number) } else { format!("#{}/{}", u.number, u.index) }
}

fn entry_response_line(response: &EntryResponse) -> String {
    let line = format!("{} {}", user_ref(response.user_ref), text(&response.firm));
    line.trim_end().to_string()
}

impl fmt::Display for Terms {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let side = self.side as char;
        let tif = self.time_in_force as char;
        let who = user_ref(self.user_ref);
        write!(f, "{who} {side} {} {} @{} tif {tif}", self.quantity, text(&self.symbol), self.price)?;
        write!(f, " ref {}", self.order_reference)?;
        if self.state == OrderState::Dead {
            write!(f, " dead")?;
        }
        for (tag, value) in &self.options {
            write!(f, " {}", options::write(*tag, value))?;
        }
        Ok(())
    }
}

impl fmt::Display for Message {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Message::System(code) => write!(f, "system {}", *code as u8 as char),
            Message::Accepted(terms) => write!(f, "accepted {terms}"),
            Message::Replaced(original, terms) => write!(f, "replaced #{original} by {terms}"),
            Message::Canceled(c) => {
                write!(f, "canceled {} {} {}", user_ref(c.user_ref), c.quantity, c.reason as u8 as char)
            }
            Message::Executed(e) => write!(
                f,
                "executed {} {} @{} {} match {}",
                user_ref(e.user_ref),
                e.quantity,
                e.price,
                e.liquidity as char,
                e.match_number
            ),
            Message::ExecutedWith(e) => {
                let other = text(&e.counterparty);
                write!(f, "{} with '{other}'", Message::Executed(e.executed))
            }
            Message::ExecutedWithFee(e) => {
                write!(f, "{} fee {} {}", Message::Executed(e.executed), e.fee, e.asset)?;
                e.counterparty.map_or(Ok(()), |other| write!(f, " with '{}'", text(&other)))
            }
            Message::SessionTerms(t) => {
                let session = t.session.0;
                let firm = text(&t.firm);
                write!(
                    f,
                    "session {session} of {firm}, partition {}, timeline {}, {} from {}",
                    t.partition, t.timeline, t.date, t.midnight
                )
            }
            Message::FirmSession(s) => write!(
                f,
                "session {} {}, key {}, entry {}, {} open, next #{}, next message {}",
                s.session.0,
                text(&s.user),
                char::from(s.api_key),
                s.order_entry,
                s.open_orders,
                s.next_user_ref_num,
                s.next_number
            ),
            Message::Balance(b) => write!(f, "balance {} {} {}, {} held", text(&b.firm), b.total, b.asset, b.held),
            Message::Rejected(r) => {
                write!(f, "rejected {} 0x{:02X}", user_ref(r.user_ref), r.reason as u16)
            }
            Message::Modified(m) => {
                write!(f, "modified {} {} {}", user_ref(m.user_ref), m.side as u8 as char, m.quantity)
            }
            Message::Broken(b) => {
                let who = user_ref(b.user_ref);
                let reason = b.reason as char;
                write!(f, "broken {who} match {} {reason}", b.match_number)
            }
            Message::AccountQueryResponse(r) => {
                write!(f, "next {}", user_ref(r.next))?;
                r.customer.map_or(Ok(()), |code| write!(f, " for {}", text(&code)))?;
                r.restatement.map_or(Ok(()), |mark| write!(f, " {mark:?}"))
            }
            Message::OpenOrder(executed, terms) => write!(f, "open {terms} executed {executed}"),
            Message::SelfMatchCanceled(c) => write!(
                f,
                "self-match {} loses {} of {} @{} {} {}",
                user_ref(c.user_ref),
                c.decrement,
                c.quantity_prevented,
                c.price,
                c.liquidity as char,
                c.strategy as char
            ),
            Message::Restated(r) => {
                write!(f, "restated {} {}", user_ref(r.user_ref), r.reason as char)?;
                write!(f, " shows {}", r.display_quantity.unwrap_or(Quantity::ZERO))?;
                r.display_price.map_or(Ok(()), |price| write!(f, " @{price}"))?;
                r.secondary_reference.map_or(Ok(()), |reference| write!(f, " ref {reference}"))
            }
            Message::PriorityUpdate(p) => {
                let who = user_ref(p.user_ref);
                let shown = p.display as u8 as char;
                write!(f, "active {who} @{} {shown} ref {}", p.price, p.order_reference)
            }
            Message::MassCancelResponse(r) => {
                let firm = text(&r.firm);
                let symbol = text(&r.symbol);
                let line = format!("mass cancel {} {firm} {symbol}", user_ref(r.user_ref));
                write!(f, "{}", line.trim_end())
            }
            Message::DisableResponse(r) => write!(f, "entry disabled {}", entry_response_line(r)),
            Message::EnableResponse(r) => write!(f, "entry enabled {}", entry_response_line(r)),
            other => write!(f, "{other:?}"),
        }
    }
}

/// The events as readable lines.
pub fn lines(output: &[Output]) -> Vec<String> {
    output.iter().map(ToString::to_string).collect()
}

/// Stream numbers of the events for one session.
pub fn numbers(output: &[Output], of: u32) -> Vec<u64> {
    let number = |output: &Output| match output {
        Output::Event { session, number, .. } if *session == of => Some(*number),
        _ => None,
    };
    output.iter().filter_map(number).collect()
}
