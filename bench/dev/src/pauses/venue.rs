//! What a case can do to the venue. Every verb fails if a record is rejected, refused or ignored, because that
//! takes no time and would pass for a short pause.

use super::agents::{Agents, Cycles};
use super::order::{Order, user};
use super::size::Size;
use anyhow::{Context, Result, anyhow, ensure};
use lockstep_admin_api::protocol::{Command, IdempotencyKey, Request};
use lockstep_config::definition::record;
use lockstep_control::admin::{Call, CommandContext};
use lockstep_core::StateMachine;
use lockstep_core::inspect::SessionView;
use lockstep_record::command::{Login, StartTimeline};
use lockstep_record::{
    Body, GatewayLogin, Kind, PartTag, Policy, RECORD_LENGTH_MAX, Record, RecordWriter, SessionId, Source,
};
use lockstep_runtime::platform::Platform;
use lockstep_wire::ouch::outbound;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::fmt::Display;
use std::path::Path;
use std::time::Duration;

pub const OPERATOR: &str = "first";
/// How long a session keeps its orders without a connection.
pub const GRACE: Duration = Duration::from_secs(30);

pub struct Measurement {
    pub cycles: Cycles,
    /// The size of an atomic operation, or 0.
    pub items: u32,
    /// The names of the record kinds and admin commands that were applied.
    pub inputs: BTreeSet<String>,
    messages: [u32; 256],
}

pub struct Venue {
    pub size: Size,
    pub agents: Agents,
    pub measurement: Option<Measurement>,
    /// Whether the deep book may differ from the usual one although it has as many orders.
    pub has_special_book: bool,
    context: CommandContext,
    inputs: BTreeSet<String>,
    last_number: u32,
    /// The result of [`Self::failures`] at the last check.
    known_failures: [u64; 3],
    buffer: Vec<u8>,
}

impl Venue {
    pub fn new(size: Size, directory: &Path) -> Result<Self> {
        let (agents, context) = Agents::new(directory)?;
        Ok(Self {
            size,
            agents,
            measurement: None,
            has_special_book: false,
            context,
            inputs: BTreeSet::new(),
            last_number: 0,
            known_failures: [0; 3],
            buffer: vec![0; RECORD_LENGTH_MAX],
        })
    }

    pub fn machine(&self) -> &StateMachine {
        self.agents.engine.machine()
    }

    pub fn session(&self, id: u32) -> SessionView {
        self.machine().session(SessionId(id)).expect("the cases use only defined sessions")
    }

    pub fn now_ns(&self) -> u64 {
        self.agents.clock.wall_ns()
    }

    /// A new UserRefNum, transfer id or idempotency key.
    pub fn next_number(&mut self) -> u32 {
        self.last_number += 1;
        self.last_number
    }

    /// Times the duty cycles of `operation`, up to its last slice.
    pub fn measure(&mut self, operation: impl FnOnce(&mut Self) -> Result<()>) -> Result<()> {
        self.measure_items(0, operation)
    }

    /// Like [`Self::measure`], for an atomic operation of this size.
    pub fn measure_items(&mut self, items: u32, operation: impl FnOnce(&mut Self) -> Result<()>) -> Result<()> {
        self.settle()?;
        let messages_before = self.begin_measurement();
        operation(self)?;
        self.end_measurement(items, &messages_before)
    }

    /// Like [`Self::measure`], but it begins while the last command's slices are pending, and includes them.
    pub fn measure_during_slices(&mut self, operation: impl FnOnce(&mut Self) -> Result<()>) -> Result<()> {
        let messages_before = self.begin_measurement();
        operation(self)?;
        self.end_measurement(0, &messages_before)
    }

    /// Times these admin commands, in JSON.
    pub fn measure_commands(&mut self, commands: &[&str]) -> Result<()> {
        self.measure(|venue| commands.iter().try_for_each(|command| venue.admin(command)))
    }

    /// Fails unless the measured operation has sent this many OUCH messages of this type.
    pub fn expect_messages(&self, message_type: u8, count: u32) -> Result<()> {
        let sent = self.measurement.as_ref().context("nothing was measured")?.messages[usize::from(message_type)];
        ensure!(sent == count, "{sent} messages of type {} were sent, not {count}", char::from(message_type));
        Ok(())
    }

    /// Applies the queued requests, and completes all work that is due.
    pub fn settle(&mut self) -> Result<()> {
        self.agents.settle()?;
        let failures = self.failures();
        let known = std::mem::replace(&mut self.known_failures, failures);
        ensure!(failures == known, "the rejected, stale and ignored requests rose from {known:?} to {failures:?}");
        Ok(())
    }

    /// Lets this time pass at once, so that all its timers are due in one batch.
    pub fn wait(&mut self, duration: Duration) -> Result<()> {
        self.agents.clock.advance(duration);
        self.settle()
    }

    /// Queues a client's request. Those that are queued together share batches.
    pub fn request<B: Body>(&mut self, session: u32, body: &B, options: &[(PartTag, Vec<u8>)]) -> Result<()> {
        let source = Source { session: SessionId(session), epoch: self.session(session).epoch, ..Source::default() };
        let mut writer = RecordWriter::new(&mut self.buffer, source, body);
        for (tag, value) in options {
            writer.part(*tag, Policy::Reject, value);
        }
        let length = writer.finish();
        self.note_kind(B::KIND);
        self.agents.push(&self.buffer[..length])
    }

    /// Queues `count` orders.
    fn queue_orders(&mut self, count: u32, order_at: &dyn Fn(u32) -> Order) -> Result<()> {
        for order in (0..count).map(order_at) {
            let body = order.body(self.next_number());
            self.request(order.session, &body, &order.options)?;
        }
        Ok(())
    }

    pub fn enter(&mut self, count: u32, order_at: impl Fn(u32) -> Order) -> Result<()> {
        self.queue_orders(count, &order_at)?;
        self.settle()
    }

    /// Queues a login through a gateway. The session's id is also its token.
    pub fn log_in(&mut self, session: u32) -> Result<()> {
        let login = Login {
            connection: self.agents.connections.open(session),
            requested_number: 0,
            peer_address: [0; 16],
            peer_port: 0,
            user: user(session),
            requested_session: [b' '; 10],
            _reserved: [0; 14],
        };
        let gateway = GatewayLogin { token: session.into(), grace_ns: GRACE.as_nanos() as u64 };
        self.request(session, &login, &[(PartTag::GATEWAY_LOGIN, gateway.encode().to_vec())])
    }

    pub fn begin_term(&mut self, timeline: Option<StartTimeline>) -> Result<()> {
        let term = self.agents.begin_term(timeline)?;
        ensure!(self.machine().last_term() == term, "term {term} has not begun");
        self.context.submitter.begin_term(term);
        if timeline.is_some() {
            self.note_kind(Kind::START_TIMELINE);
        }
        Ok(())
    }

    /// Applies operator records at the pace of the control worker. Their slices may still be pending.
    pub fn submit(&mut self, records: &[Vec<u8>]) -> Result<()> {
        for (bytes, result) in self.agents.complete(self.context.submitter.submit(records, OPERATOR))? {
            let kind = Record::parse(&bytes).map_err(|error| anyhow!("{error}"))?.0.header().kind;
            let refusal = result.context("a record has no result")?.refusal;
            ensure!(refusal.is_none(), "{:?} was refused: {refusal:?}", kind.name());
            self.note_kind(kind);
        }
        Ok(())
    }

    pub fn submit_one<B: Body>(&mut self, body: &B) -> Result<()> {
        self.submit(&[record(body, &[], OPERATOR)])
    }

    /// Executes an admin command, given in JSON. Its slices may still be pending.
    pub fn admin(&mut self, command: impl Display) -> Result<()> {
        self.admin_as(OPERATOR, &command.to_string())
    }

    pub fn admin_as(&mut self, operator: &str, command: &str) -> Result<()> {
        let reply = self.reply(operator, command)?;
        ensure!(reply != json!([]), "{command} lists nothing");
        for applied in reply["records"].as_array().into_iter().flatten() {
            ensure!(applied["outcome"] == "applied", "{command}: {}", applied["reason"]);
        }
        Ok(())
    }

    /// Like [`Self::admin_as`], but the command's records may be refused. For a list, it returns the first page.
    pub fn reply(&mut self, operator: &str, command: &str) -> Result<Value> {
        let parsed: Command = serde_json::from_str(command).with_context(|| command.to_owned())?;
        Ok(self.call(operator, Request::new(parsed))?["ok"].take())
    }

    /// Returns the whole response, unless it is an error.
    pub fn call(&mut self, operator: &str, mut request: Request) -> Result<Value> {
        let name = request.command.declaration().variant;
        self.note(name);
        request.idempotency_key = Some(IdempotencyKey(self.next_number().into()));
        let call = Call { content: Vec::new(), request: Ok(request), identity: operator.to_owned() };
        let response = self.agents.complete(self.context.handle_call(call))?.take().context("no response")?;
        let response: Value = serde_json::from_slice(&response)?;
        ensure!(response["error"].is_null(), "{name}: {}", response["error"]);
        for applied in response["ok"]["records"].as_array().into_iter().flatten() {
            self.note(applied["kind"].as_str().unwrap_or_default());
        }
        Ok(response)
    }

    pub fn activate(&mut self, feature: &str, value: &str) -> Result<()> {
        self.admin(json!({"activate_feature": {"name": feature, "value": value}}))
    }

    pub fn revert(&mut self, feature: &str) -> Result<()> {
        self.admin(json!({"revert_feature": {"name": feature, "default": true}}))
    }

    fn begin_measurement(&mut self) -> [u32; 256] {
        self.agents.cycles = Cycles::default();
        self.inputs.clear();
        self.agents.messages
    }

    fn end_measurement(&mut self, items: u32, messages_before: &[u32; 256]) -> Result<()> {
        self.settle()?;
        self.measurement = Some(Measurement {
            cycles: std::mem::take(&mut self.agents.cycles),
            items,
            inputs: std::mem::take(&mut self.inputs),
            messages: std::array::from_fn(|at| self.agents.messages[at] - messages_before[at]),
        });
        Ok(())
    }

    /// The numbers of rejected, stale and ignored requests.
    fn failures(&self) -> [u64; 3] {
        let counters = self.machine().counters();
        [self.agents.messages[usize::from(outbound::Rejected::TYPE)].into(), counters.stale, counters.silent]
    }

    fn note_kind(&mut self, kind: Kind) {
        self.note(kind.name().unwrap_or_default());
    }

    fn note(&mut self, input: &str) {
        if !self.inputs.contains(input) {
            self.inputs.insert(input.to_owned());
        }
    }
}
