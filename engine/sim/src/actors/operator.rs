//! An operator who sends random admin commands, and at the end makes sure that all clients can
//! trade.

use crate::plan::fault::FaultKind;
use crate::random::Random;
use crate::trace::Trace;
use crate::venue;
use lockstep_admin_api::protocol::{
    Auction, Command, IdempotencyKey, MassCancel, Outcome, ProblemCode, RecordOutcome, Reply, Request, Scope,
    SetCapacity, SetGrace, SetLimits, SetPosition, SetState, SetThrottle, StartAuction, State,
};
use lockstep_config::Config;
use lockstep_config::definition::{AllocationMethod, CollarAction};
use lockstep_control::run::Commands;
use lockstep_runtime::notation::Decimal;
use std::sync::mpsc::{Receiver, TryRecvError};

/// A command is sent at most this often.
const ATTEMPTS_MAX: u32 = 4;

/// Tracks the commands whose results are pending, and retries them on any node.
#[derive(Debug)]
pub struct Operator {
    random: Random,
    waiting: Vec<Pending>,
    last_key: u64,
    pub completed: u64,
    /// How often the operator has asked for higher capacities.
    raises: u32,
    /// Raises that took effect, and those that were refused because a node lacks the memory.
    pub raised: u64,
    pub raises_refused: u64,
    /// Retries that got the result of an earlier attempt.
    pub deduplicated: u64,
}

#[derive(Debug)]
struct Pending {
    request: Request,
    /// The command counts as this fault once a node has executed it.
    fault: Option<FaultKind>,
    outcome: Receiver<Outcome>,
    attempts: u32,
}

impl Operator {
    pub fn new(random: Random) -> Self {
        Self {
            random,
            waiting: Vec::new(),
            last_key: 0,
            completed: 0,
            raises: 0,
            raised: 0,
            raises_refused: 0,
            deduplicated: 0,
        }
    }

    pub fn give(&mut self, commands: &Commands, command: Command, trace: &Trace) {
        self.send_as(None, commands, command, trace);
    }

    pub fn enable_venue(&mut self, commands: &Commands, trace: &Trace) {
        self.give(commands, Command::Enable(Scope { venue: true, ..Scope::default() }), trace);
    }

    /// Sends a command that counts as `fault` once the node has executed it.
    pub fn send_as(&mut self, fault: Option<FaultKind>, commands: &Commands, command: Command, trace: &Trace) {
        trace.note(format_args!("the operator sends: {command:?}"));
        self.last_key += 1;
        let request = Request { idempotency_key: Some(IdempotencyKey(self.last_key)), ..Request::new(command) };
        let outcome = commands.request(request.clone(), "simulator");
        self.waiting.push(Pending { request, fault, outcome, attempts: 1 });
    }

    /// Collects results. A command that appends records is retried, on one of `nodes`, if its outcome is unknown or its
    /// node has died. Some responses are lost on their way to the operator, who then retries too.
    pub fn poll<'a>(&mut self, nodes: impl Iterator<Item = &'a Commands>, trace: &Trace) {
        if self.waiting.is_empty() {
            return;
        }
        let running: Vec<_> = nodes.collect();
        for mut pending in std::mem::take(&mut self.waiting) {
            let is_unknown = match pending.outcome.try_recv() {
                Ok(outcome) => self.handle_outcome(&mut pending, outcome, trace) || self.random.happens(20),
                Err(TryRecvError::Disconnected) => true,
                Err(TryRecvError::Empty) => {
                    self.waiting.push(pending);
                    continue;
                }
            };
            let command = &pending.request.command;
            if !is_unknown || !command.appends_records() || pending.attempts == ATTEMPTS_MAX {
                continue;
            }
            if !running.is_empty() {
                trace.note(format_args!("the operator retries: {command:?}"));
                let node = self.random.pick(&running);
                pending.outcome = node.request(pending.request.clone(), "simulator");
                pending.attempts += 1;
            }
            self.waiting.push(pending);
        }
    }

    /// Returns whether the outcome is unknown.
    fn handle_outcome(&mut self, pending: &mut Pending, outcome: Outcome, trace: &Trace) -> bool {
        self.completed += 1;
        if let Some(fault) = pending.fault.take_if(|_| matches!(outcome, Outcome::Ok(_))) {
            trace.count_fault(fault);
        }
        if matches!(pending.request.command, Command::SetCapacity(_)) {
            match &outcome {
                Outcome::Ok(Reply::Records(it)) => self.raised += u64::from(it.count(RecordOutcome::Applied) > 0),
                Outcome::Error(it) if it.message.contains("can hold") => self.raises_refused += 1,
                _ => {}
            }
        }
        let (end, is_unknown) = match outcome {
            Outcome::Ok(Reply::Records(result)) if result.count(RecordOutcome::Unknown) > 0 => {
                ("unknown".to_owned(), true)
            }
            Outcome::Ok(Reply::Records(result))
                if result.records.iter().any(|it| it.record.is_empty()) && pending.attempts > 1 =>
            {
                self.deduplicated += 1;
                ("done before".to_owned(), false)
            }
            Outcome::Ok(_) => ("done".to_owned(), false),
            Outcome::Error(problem) => (problem.message, problem.code == ProblemCode::TimedOut),
        };
        trace.note(format_args!("result of {:?}: {end}", pending.request.command));
        is_unknown
    }

    pub fn is_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// Whether the result of a `cluster skip` is pending.
    pub fn is_skipping(&self) -> bool {
        let mut commands = self.waiting.iter().map(|it| &it.request.command);
        commands.any(|command| matches!(command, Command::SkipPoison(_)))
    }

    /// Returns any command except those that change the day.
    pub fn some_command(&mut self) -> Command {
        let random = &mut self.random;
        let session = 1 + random.below(u64::from(venue::CLIENTS)) as u32;
        let symbol = (*random.pick(&venue::SYMBOLS)).to_owned();
        match random.below(13) {
            0 => set_state(Some(symbol), State::Halted),
            1..=2 => set_state(None, State::Trading),
            3 => Command::Kill(Scope::session(session)),
            4..=5 => Command::Enable(Scope::session(session)),
            6 => Command::TakeSnapshot,
            7 => Command::MassCancel(MassCancel { session: Some(session.into()), ..MassCancel::default() }),
            8 => Command::SetGrace(SetGrace { grace_ns: random.pick(&[1, 2, 5, 20]) * 1_000_000_000 }),
            9 => Command::SetThrottle(SetThrottle {
                session: session.into(),
                messages_max: random.below(3) as u32 * 10,
                window_ns: 1_000_000_000,
            }),
            10 => Command::SetPosition(SetPosition {
                firm: (1 + random.below(2) as u32).into(),
                symbol,
                position: Decimal::new(i128::from(random.below(2_000)) - 1_000, 0),
            }),
            11 => {
                self.raises += 1;
                let mut raised = |first: u32| random.happens(60).then_some(first + first * self.raises);
                Command::SetCapacity(SetCapacity {
                    open_orders_max: raised(2_000),
                    instruments_max: raised(4),
                    sessions_max: raised(8),
                    firms_max: raised(4),
                    price_levels_max: raised(200),
                    positions_max: raised(16),
                    trades_max: raised(64),
                    protections_max: raised(8),
                    assets_max: self.raises.is_multiple_of(3).then_some(lockstep_core::ASSETS_DEFAULT + self.raises),
                })
            }
            _ if random.happens(50) => Command::SetLimits(SetLimits {
                session: Some(session.into()),
                order_quantity_max: Some(Decimal::from(100 * (5 + random.below(10)))),
                ..SetLimits::default()
            }),
            _ => Command::StartAuction(StartAuction {
                symbol,
                auction: Auction::Volatility,
                duration_ms: 100 + random.below(3_000) as u32,
                random_end_ms: random.below(500) as u32,
                next_state: None,
            }),
        }
    }

    /// Edits an instrument and a session of the configuration.
    pub fn edit(random: &mut Random, config: &mut Config) {
        let at = random.below(config.instruments.len() as u64) as usize;
        let instrument = &mut config.instruments[at].fields;
        instrument.lot_size = Some(Decimal::from(*random.pick(&[1u64, 100])));
        instrument.allocation = Some(*random.pick(&[AllocationMethod::PriceTime, AllocationMethod::ProRata]));
        instrument.dynamic_collar = Some((*random.pick(&[0, 300])).into());
        instrument.collar_action = Some(*random.pick(&[CollarAction::Reject, CollarAction::Auction]));
        instrument.auction_duration = Some((100 + random.below(2_000) as u32).into());
        let at = random.below(config.sessions.len() as u64) as usize;
        config.sessions[at].fields.cancel_on_disconnect = Some(random.happens(30));
    }

    /// Commands that let every client trade, whatever was commanded before.
    pub fn resume_commands() -> Vec<Command> {
        let mut commands = vec![set_state(None, State::Trading)];
        for session in 1..=venue::CLIENTS {
            commands.push(Command::Enable(Scope::session(session)));
        }
        commands
    }
}

fn set_state(symbol: Option<String>, state: State) -> Command {
    Command::SetState(SetState { state, all: symbol.is_none(), symbol })
}
