//! The audit tables: logins, operator commands and rejected requests.

use super::super::table::{Cell, Table};
use super::definitions::{Definitions, Owner};
use super::{Location, Out};
use crate::print::fields::{address, kind_name, trimmed};
use crate::print::readable::{is_market, unscaled};
use crate::print::record_line::fields_text;
use lockstep_core::StateMachine;
use lockstep_record::command::{Disconnect, DisconnectReason, EnterOrder, Login, ReplaceOrder, Resume};
use lockstep_record::event::{ConnectionEnd, Control, Delivery, LoginRejectReason, Refusal, Rejected, RejectingRule};
use lockstep_record::{ClientOrderId, Kind, PartTag, Price, Quantity, Record, Scale};
use lockstep_runtime::notation::Decimal;

/// The current record's request, with the fields that a reject or login row needs.
#[derive(Clone, Copy, Debug)]
enum Request {
    Order { symbol: Option<[u8; 8]>, side: Option<u8>, price: i64, quantity: Quantity },
    Login { user: [u8; 6], address: [u8; 16], port: u16 },
    Resume { address: [u8; 16], port: u16 },
}

/// An operator command whose outcome is pending.
struct Command {
    location: Location,
    operator: Option<String>,
    name: String,
    arguments: String,
    outcome: Option<Option<Refusal>>,
    /// The outcome of the next `commit_definition` decides whether it takes effect.
    is_staged: bool,
}

#[derive(Default)]
pub struct AuditTrail {
    request: Option<Request>,
    /// Of the request's instrument, if that is known.
    scale: Option<Scale>,
    /// The request's option LongClOrdID. Rejected does not repeat it.
    client_order_id: ClientOrderId,
    /// The name and the number of the order rule that has refused the request.
    rule: Option<(String, u32)>,
    commands: Vec<Command>,
    /// Number of records that the state machine had rejected before the current batch.
    refused: u64,
}

impl AuditTrail {
    pub fn begin(&mut self, refused: u64) {
        self.refused = refused;
    }

    pub fn record(
        &mut self,
        record: &Record<'_>,
        scale: Option<Scale>,
        location: &Location,
        definitions: &Definitions,
        out: &mut Out,
    ) {
        self.request = request(record);
        self.rule = None;
        self.scale = scale;
        self.client_order_id = ClientOrderId::of_parts(record.parts());
        let source = record.header().source.session.0;
        if source == 0 && out.wants(Table::Operator) {
            let operator = record.parts().find(PartTag::OPERATOR);
            self.commands.push(Command {
                location: *location,
                operator: operator.map(|part| trimmed(part.value)),
                name: kind_name(record.header().kind),
                arguments: fields_text(
                    record,
                    scale,
                    &[PartTag::OPERATOR, PartTag::OPERATOR_REQUEST, PartTag::IDEMPOTENCY_KEY],
                ),
                outcome: None,
                is_staged: record.parts().find(PartTag::STAGED).is_some(),
            });
        }
        if let Some(gone) = record.body::<Disconnect>() {
            let reason = match DisconnectReason::from_u8(gone.reason) {
                Some(DisconnectReason::PeerClosed) => "peer closed",
                Some(DisconnectReason::TimedOut) => "timed out",
                Some(DisconnectReason::Violation) => "protocol violation",
                Some(DisconnectReason::IoError) => "I/O error",
                Some(DisconnectReason::NodeStop) => "node shutdown",
                Some(DisconnectReason::TooSlow) => "too slow",
                Some(DisconnectReason::LinkLost) => "gateway link lost",
                Some(DisconnectReason::Suppressed) | None => "other",
            };
            let connection = gone.connection.to_native();
            login_row(out, location, definitions, "disconnected", source, connection, reason);
        }
    }

    pub fn control(&mut self, control: &Control, location: &Location, definitions: &Definitions, out: &mut Out) {
        match control {
            Control::OperatorResult { refusal, .. } => {
                if let Some(command) = self.commands.last_mut() {
                    command.outcome = Some(*refusal);
                }
            }
            Control::LoginAccepted { connection, session, .. } => {
                self.login(*connection, session.0, None, location, definitions, out)
            }
            Control::LoginRejected { connection, reason, .. } => {
                let session = location.session.unwrap_or(0);
                self.login(*connection, session, Some(*reason), location, definitions, out);
            }
            Control::Resumed { connection, .. } => self.resume(*connection, None, location, definitions, out),
            Control::ResumeRefused { connection, reason, .. } => {
                self.resume(*connection, Some(reason.text()), location, definitions, out)
            }
            Control::ConnectionEnded { connection, session, why, .. } => {
                let (event, reason) = match why {
                    ConnectionEnd::Superseded => ("disconnected", "superseded by a newer login"),
                    ConnectionEnd::Logout => ("logged_out", "logout request"),
                    ConnectionEnd::Operator => ("disconnected", "operator command"),
                    ConnectionEnd::Resumed => ("disconnected", "gateway link replaced by a resume"),
                };
                login_row(out, location, definitions, event, session.0, *connection, reason);
            }
            _ => {}
        }
    }

    fn login(
        &self,
        connection: u64,
        session: u32,
        refused: Option<LoginRejectReason>,
        location: &Location,
        definitions: &Definitions,
        out: &mut Out,
    ) {
        let Some(Request::Login { user, address: peer, port }) = self.request else {
            return;
        };
        let (event, reason) = match refused {
            None => ("logged_in", None),
            Some(LoginRejectReason::NotAuthorized) => ("refused", Some("not authorized")),
            Some(LoginRejectReason::SessionNotAvailable) => ("refused", Some("session not available")),
            Some(LoginRejectReason::LostSession) => {
                ("reads_earlier_day", Some("a trading session that was lost in a recovery"))
            }
            Some(LoginRejectReason::EarlierSession | LoginRejectReason::EarlierTimeline) => {
                ("reads_earlier_day", Some("the stream of an earlier trading day"))
            }
        };
        let firm = definitions.owner(session).firm;
        let peer = address(peer);
        let cells = [
            event.into(),
            session.into(),
            (&firm).into(),
            (&user).into(),
            connection.into(),
            peer.as_str().into(),
            u64::from(port).into(),
            reason.into(),
        ];
        out.row(Table::Logins, location, &cells);
    }

    fn resume(
        &self,
        connection: u64,
        refusal: Option<&str>,
        location: &Location,
        definitions: &Definitions,
        out: &mut Out,
    ) {
        let Some(Request::Resume { address: peer, port }) = self.request else {
            return;
        };
        let session = location.session.unwrap_or(0);
        let owner = definitions.owner(session);
        let peer = address(peer);
        let cells = [
            refusal.map_or("resumed", |_| "resume_refused").into(),
            session.into(),
            (&owner.firm).into(),
            (&owner.user).into(),
            connection.into(),
            peer.as_str().into(),
            u64::from(port).into(),
            refusal.into(),
        ];
        out.row(Table::Logins, location, &cells);
    }

    pub fn rejected_by(&mut self, rule: RejectingRule<'_>) {
        self.rule = Some((rule.name.to_owned(), rule.number));
    }

    /// The client's name for the current record's order.
    pub fn name_of<'a>(&'a self, rejected: &'a Rejected) -> &'a [u8] {
        self.client_order_id.or(&rejected.client_order_id)
    }

    pub fn rejected(&self, to: &Delivery, rejected: &Rejected, location: &Location, owner: Owner, out: &mut Out) {
        let text = |units: i64, decimal: fn(i64, Scale) -> Decimal| match self.scale {
            Some(scale) => decimal(units, scale).to_string(),
            None => unscaled(units.into()),
        };
        let (symbol, side, price, quantity) = match &self.request {
            Some(Request::Order { symbol, side, price, quantity }) => (
                symbol.as_ref(),
                side.as_ref(),
                (!is_market(Price(*price), self.scale)).then(|| text(*price, Decimal::price)),
                Some(text(i64::from(*quantity), Decimal::quantity)),
            ),
            _ => (None, None, None, None),
        };
        let reason = format!("0x{:02X}", rejected.reason as u16);
        let why = format!("{:?}", rejected.reason);
        let cells = [
            to.session.0.into(),
            (&owner.firm).into(),
            (&owner.user).into(),
            to.number.0.into(),
            location.cause.into(),
            rejected.user_ref.number.into(),
            rejected.user_ref.index.into(),
            symbol.into(),
            side.into(),
            price.as_deref().into(),
            quantity.as_deref().into(),
            reason.as_str().into(),
            why.as_str().into(),
            Cell::ClientId(self.name_of(rejected)),
            self.rule.as_ref().map(|(name, _)| name.as_str()).into(),
            self.rule.as_ref().map(|(_, number)| *number).into(),
        ];
        out.row(Table::Rejects, location, &cells);
    }

    /// Ends a batch. If the state machine rejected no record in it, commands without an explicit
    /// result succeeded.
    pub fn end_batch(&mut self, machine: &StateMachine, out: &mut Out) {
        let refused = machine.counters().refused;
        let waits = machine.pending_change().map(|request| request.since.sequence.0);
        let none_refused = refused == self.refused;
        self.refused = refused;
        for command in self.commands.drain(..) {
            let outcome = match command.outcome {
                Some(Some(refusal)) => Some(format!("refused: {}", refusal.text())),
                _ if waits == Some(command.location.sequence) => Some("awaiting confirmation".to_owned()),
                _ if Kind::CLUSTER_COMMAND.name() == Some(&*command.name) => Some("requested".to_owned()),
                _ if command.is_staged => Some("staged".to_owned()),
                Some(None) => Some("done".to_owned()),
                None => none_refused.then(|| "done".to_owned()),
            };
            let cells = [
                command.operator.as_deref().into(),
                command.name.as_str().into(),
                command.arguments.as_str().into(),
                outcome.as_deref().into(),
            ];
            out.row(Table::Operator, &command.location, &cells);
        }
    }
}

fn request(record: &Record<'_>) -> Option<Request> {
    if let Some(order) = record.body::<EnterOrder>() {
        return Some(Request::Order {
            symbol: Some(order.symbol),
            side: Some(order.side),
            price: order.price.to_native(),
            quantity: Quantity(order.quantity.to_native()),
        });
    }
    if let Some(replace) = record.body::<ReplaceOrder>() {
        return Some(Request::Order {
            symbol: None,
            side: None,
            price: replace.price.to_native(),
            quantity: Quantity(replace.quantity.to_native()),
        });
    }
    if let Some(resume) = record.body::<Resume>() {
        return Some(Request::Resume { address: resume.peer_address, port: resume.peer_port.to_native() });
    }
    let login = record.body::<Login>()?;
    Some(Request::Login { user: login.user, address: login.peer_address, port: login.peer_port.to_native() })
}

fn login_row(
    out: &mut Out,
    location: &Location,
    definitions: &Definitions,
    event: &str,
    session: u32,
    connection: u64,
    reason: &str,
) {
    let owner = definitions.owner(session);
    let cells = [
        event.into(),
        session.into(),
        (&owner.firm).into(),
        (&owner.user).into(),
        connection.into(),
        Cell::Empty,
        Cell::Empty,
        reason.into(),
    ];
    out.row(Table::Logins, location, &cells);
}
