//! Commands about funds, and the random flow on funded instruments. Its balances are so low that orders exhaust them.

use super::flow::{Mix, Step, allocated};
use super::oracle::Oracle;
use super::pair::Pair;
use super::scaled::{set_rates, with_scale};
use super::*;

/// The flow's assets, each with about the cost of one order.
const ASSETS: [(&str, u128); 3] = [("BTC", 20 * Amount::ONE.0), ("USD", 300 * Amount::ONE.0), ("EUR", 15_000_000_000)];

pub fn asset(code: &str) -> Currency {
    Currency::new(code.as_bytes()).unwrap()
}

pub fn with_currencies(definition: Command, base: &str, quote: &str) -> Command {
    definition.option(PartTag::BASE_CURRENCY, base).option(PartTag::QUOTE_CURRENCY, quote)
}

/// Makes a definition that of a funded instrument. The fees are in millionths.
pub fn with_funding(definition: Command, maker_fee: u32, taker_fee: u32) -> Command {
    definition.option(PartTag::FUNDING, Funding { maker_fee, taker_fee, quote_fee_max: 0 }.to_bytes())
}

pub fn deposit(firm: u32, id: u64, code: &str, amount: Amount) -> TransferTerms {
    TransferTerms::manual(FirmId(firm), id, asset(code), Direction::Deposit, amount)
}

/// The record of a transfer, with its parts.
pub fn transfer_command(terms: &TransferTerms) -> Command {
    terms.parts::<Vec<u8>>().fold(operator(terms.body()), |command, (tag, value)| command.option(tag, value))
}

pub fn cancel_transfer(firm: u32, id: u64) -> Command {
    operator(CancelTransfer { id, firm, _reserved: [0; 4] })
}

pub fn set_precision(code: &str, decimals: u8) -> Command {
    operator(SetPrecision { asset: asset(code).padded(), decimals, _reserved: [0; 7] })
}

pub fn withdrawal(firm: u32, id: u64, code: &str, amount: Amount) -> TransferTerms {
    TransferTerms { direction: Direction::Withdrawal, ..deposit(firm, id, code, amount) }
}

/// Funds AAAA of the small venue as BTC against USD. Each firm gets 100 BTC and 1,000 USD, with the ids 1 and 2.
pub fn fund_small_venue(maker_fee: u32, taker_fee: u32) -> Vec<Command> {
    let definition = with_currencies(define_instrument(1, b"AAAA    ", 100, 1), "BTC", "USD");
    let mut commands = vec![activate("funds", 1), with_funding(definition, maker_fee, taker_fee)];
    for firm in [1, 2] {
        commands.push(operator(deposit(firm, 1, "BTC", Amount(100 * Amount::ONE.0)).body()));
        commands.push(operator(deposit(firm, 2, "USD", Amount(1_000 * Amount::ONE.0)).body()));
    }
    commands
}

/// The definition of AAAA for market buys: funded, with a dynamic collar of 25 % that starts a volatility auction.
pub fn collared_pair(maker_fee: u32, taker_fee: u32, quote_fee_max: u32) -> Command {
    let definition = with_currencies(define_instrument(1, b"AAAA    ", 100, 1), "BTC", "USD");
    let definition = with_funding(definition, maker_fee, taker_fee);
    with_collar(definition, 2_500, "V", 1_000).option(PartTag::QUOTE_FEE_MAX, quote_fee_max.to_le_bytes())
}

/// Like [`fund_small_venue`], with [`collared_pair`].
pub fn allow_market_buys(maker_fee: u32, taker_fee: u32, quote_fee_max: u32) -> Vec<Command> {
    let more = [activate("corrections_0_3", 1), collared_pair(maker_fee, taker_fee, quote_fee_max)];
    fund_small_venue(maker_fee, taker_fee).into_iter().chain(more).collect()
}

fn with_collar(definition: Command, width: u32, action: &str, auction_ms: u32) -> Command {
    let definition = definition.option(PartTag::DYNAMIC_COLLAR, width.to_le_bytes());
    definition.option(PartTag::COLLAR_ACTION, action).option(PartTag::AUCTION_DURATION, auction_ms.to_le_bytes())
}

/// One line for each account that has a balance.
pub fn balance_lines(machine: &StateMachine) -> Vec<String> {
    let balances: Vec<_> = machine.balances().collect();
    let text = |it: &lockstep_core::inspect::BalanceView| match it.held {
        Amount::ZERO => format!("{} {}", it.total, it.asset),
        held => format!("{} {} ({held} held)", it.total, it.asset),
    };
    let accounts = balances.chunk_by(|one, other| one.firm == other.firm);
    accounts.map(|own| format!("firm {}: {}", own[0].firm.0, Vec::from_iter(own.iter().map(text)).join(", "))).collect()
}

/// The name under which the coverage counts an event about funds.
pub(super) fn outcome(output: &Output) -> Option<String> {
    Some(match output {
        Output::Control(Control::Transferred(it)) if it.refusal.is_some() => "final refusal".into(),
        Output::Control(Control::Transferred(it)) if it.terms.payee.is_some() => "between firms".into(),
        Output::Control(Control::Transferred(it)) if it.terms.series != 0 => "in a series".into(),
        Output::Control(Control::Transferred(it)) => format!("{:?}", it.terms.direction),
        Output::Event { message: Message::ExecutedWithFee(it), .. } => match it.executed.liquidity {
            _ if it.counterparty.is_some() => "fee with a counterparty".into(),
            b'A' | b'J' | b'R' => format!("fee in {}", it.asset),
            _ => "fee in an auction".into(),
        },
        Output::Control(Control::TradeSettled(it)) if it.quote_fee.is_some() => "buyer's fee in USD".into(),
        Output::Event { message: Message::Accepted(it), .. } if it.options.iter().any(|option| option.0 == 215) => {
            "accepted by amount".into()
        }
        Output::Event { message: Message::Canceled(it), .. } if it.reason == CancelReason::BudgetSpent => {
            "budget spent".into()
        }
        Output::Event { message: Message::Balance(it), .. } if it.held != Amount::ZERO => "hold reported".into(),
        Output::Event { message: Message::Rejected(Rejected { reason, .. }), .. }
            if matches!(reason, RejectReason::InsufficientFunds | RejectReason::LimitRequired) =>
        {
            format!("rejected {reason:?}")
        }
        _ => return None,
    })
}

/// All instruments share their base currency. The prices of BBBB have so many decimals that its fees are rounded.
fn with_units(definition: Command) -> Command {
    match definition.request {
        Request::DefineInstrument(body) if body.symbol == *b"BBBB    " => {
            with_currencies(with_scale(definition, (12, -2)), "BTC", "EUR")
        }
        _ => with_currencies(definition, "BTC", "USD"),
    }
}

impl Pair {
    /// Funds the venue. In every fourth stream BBBB begins without funding, and may get it later.
    pub fn fund(&mut self, step: &Step, allocation: u16) -> Result<(), String> {
        let define =
            |id, symbol, tick, lot| allocated(with_units(define_instrument(id, symbol, tick, lot)), allocation.min(7));
        let first = with_funding(define(1, b"AAAA    ", 100, 1), 1_000, 2_500);
        let second = define(2, b"BBBB    ", 5, 10);
        let second = if step.pick.is_multiple_of(4) { second } else { with_funding(second, 333, 777) };
        let [first, second] = [first, second].map(|definition| step.with_market_buys(definition, &self.oracle));
        // The first definition is refused, because it precedes the feature.
        for command in [first.clone(), activate("funds", 1), first, second, set_rates("USD", &[("EUR", 2_000_000_000)])]
        {
            self.send(&command)?;
        }
        for firm in [1, 2] {
            for (id, (code, order)) in (1..).zip(ASSETS) {
                self.send(&operator(deposit(firm, id, code, Amount(8 * order)).body()))?;
            }
        }
        Ok(())
    }

    /// Sends a step of the funded flow, and compares all balances and books. Events do not show why a transfer is
    /// refused, so it first compares that with the machine's dry run.
    pub fn send_funded(&mut self, step: &Step, mix: Mix) -> Result<(), String> {
        let command = step.funded_command(&self.oracle, mix);
        if let Request::Transfer(body) = &command.request
            && command.parts.is_empty()
            && let Some(terms) = TransferTerms::read(body, Parts::NONE)
        {
            let result = self.driver.machine.validate_transfer(&terms);
            let wanted = self.oracle.check_transfer(&terms);
            if result != wanted {
                return Err(format!("{terms:?}\nmachine: {result:?}\noracle: {wanted:?}"));
            }
            if let Err(refusal) = result {
                *self.coverage.funds.entry(format!("refused {refusal:?}")).or_default() += 1;
            }
        }
        self.send(&command)?;
        self.compare_books()
    }
}

impl Step {
    /// Like `command_of`, but most definitions are funded, and every tenth command is about funds.
    pub fn funded_command(&self, oracle: &Oracle, mix: Mix) -> Command {
        let session = u32::from(self.session) + 1;
        let query =
            || command(session, oracle.epoch(session), AccountQuery { _reserved: 0 }).option(PartTag::BALANCES, "Y");
        let command = match self.variation_value % 211 {
            0..=15 => return self.with_transfer_parts(self.transfer(oracle), oracle),
            16 => return query(),
            17 => return query().option(PartTag::FIRM, ["ACME", "BEST"][usize::from(self.side % 2)]),
            18 => return break_trade(oracle.last_match()),
            19 if self.side == 0 => return revert("funds"),
            20 if self.side < 2 => {
                return set_precision(ASSETS[usize::from(self.pick % 3)].0, [0, 9, 18, 19][self.price as usize % 4]);
            }
            _ => self.command_of(oracle, mix),
        };
        if !matches!(command.request, Request::DefineInstrument(_)) {
            return self.with_market_buys(command, oracle);
        }
        let rate = |draw: u16| [0, 1, 333, 2_501, 100_000][usize::from(draw % 5)];
        let definition = match self.quantity % 10 {
            0 => with_units(command),
            1 => with_funding(command, 0, 0),
            2 => with_funding(with_units(command), 0, 100_001),
            _ => with_funding(with_units(command), rate(self.pick), rate(self.variation)),
        };
        self.with_market_buys(definition, oracle)
    }

    /// While their feature is active, gives most definitions a collar and fees in the quote currency, and turns every
    /// third buy into a market buy. A few other requests get an amount too, also without the feature.
    fn with_market_buys(&self, mut command: Command, oracle: &Oracle) -> Command {
        let draw = self.variation_value / 211;
        let with_amount = |command: Command, amount: u128| {
            command.option(PartTag::CASH_ORDER_QUANTITY, (amount + u128::from(draw / 16 % 2)).to_le_bytes())
        };
        let has_collar = command.parts.iter().any(|part| part.0 == PartTag::DYNAMIC_COLLAR.0);
        match &mut command.request {
            Request::EnterOrder(_) | Request::ReplaceOrder(_) if draw % 97 == 1 => with_amount(command, ASSETS[1].1),
            _ if !oracle.has_feature("corrections_0_3") => command,
            Request::DefineInstrument(body) => {
                // BBBB has too many decimals for fees in the quote currency.
                let rates = if body.symbol == *b"BBBB    " {
                    [0, 0, 0, 0, 0, 2_501]
                } else {
                    [0, 0, 2_501, 2_501, 100_000, 100_000]
                };
                let command = command.option(PartTag::QUOTE_FEE_MAX, u32::to_le_bytes(rates[draw as usize % 6]));
                let (width, action) = [(100, "V"), (100, "R"), (5_000, "R"), (5_000, "V")][draw as usize / 6 % 4];
                if has_collar { command } else { with_collar(command, width, action, 1) }
            }
            Request::EnterOrder(body) if body.side == b'B' && draw.is_multiple_of(3) => {
                let amount = oracle.cost_at_offer(&body.symbol, body.quantity).unwrap_or(0);
                body.price = 0x7FFF_FFFF;
                body.quantity = body.quantity.saturating_mul([0, 0, 0, 1, 3][draw as usize / 3 % 5]);
                if draw / 3 % 5 < 4 { with_amount(command, amount) } else { command }
            }
            // Small offers make a market buy trade at several prices.
            Request::EnterOrder(body) if body.side != b'B' && !draw.is_multiple_of(4) => {
                let lot = if body.symbol == *b"BBBB    " { 10 } else { 1 };
                body.quantity = lot * (1 + body.quantity / lot / 6);
                command
            }
            _ => command,
        }
    }

    /// Puts some transfers into a series, mostly with its next number, and gives some withdrawals a payee. Without
    /// their feature, few get either.
    fn with_transfer_parts(&self, mut body: Transfer, oracle: &Oracle) -> Command {
        let draw = self.variation_value / 211;
        if !oracle.has_feature("corrections_0_3") && !draw.is_multiple_of(13) {
            return operator(body);
        }
        // A used series prevents a revert, so only an eighth of the transfers has one.
        let series = draw.is_multiple_of(8).then(|| [1, 1, 16, 17][draw as usize / 8 % 4]);
        if let Some(series) = series {
            body.id = oracle.last_transfer(series) + [1, 1, 1, 1, 0, 2][usize::from(self.pick % 6)];
            body.amount = if self.quantity % 7 == 6 { [0; 16] } else { body.amount };
        }
        let payee = (body.direction == b'W' && draw % 3 == 1).then(|| [0u32, 1, 2, 9][draw as usize / 3 % 4]);
        let command =
            series.into_iter().fold(operator(body), |it, series| it.option(PartTag::TRANSFER_SERIES, [series]));
        payee.into_iter().fold(command, |it, payee| it.option(PartTag::TRANSFER_PAYEE, payee.to_le_bytes()))
    }

    /// Mostly a deposit. Withdrawals ask for a part of what is available, for all of it, or for one unit more.
    fn transfer(&self, oracle: &Oracle) -> Transfer {
        let (code, order) = ASSETS[usize::from(self.pick % 3)];
        let firm = [0, 1, 1, 1, 2, 2, 2, 2][usize::from(self.side)];
        let applied = oracle.transfers();
        // The ids do not always ascend.
        let id = 10 * applied.len() as u64 + u64::from(self.price);
        let available = oracle.available_funds(firm, asset(code)).max(0).cast_unsigned();
        let paid_in = deposit(firm, id, code, Amount(order * u128::from(1 + self.price % 6)));
        let earlier = applied.get(usize::from(self.pick) % applied.len().max(1)).map_or(paid_in, |it| it.0);
        let terms = match self.quantity {
            0..=5 => earlier,
            6..=7 => TransferTerms { amount: Amount(earlier.amount.0.wrapping_add(1)), ..earlier },
            8..=12 => withdrawal(firm, id, code, Amount(available / 3)),
            13..=15 => withdrawal(firm, id, code, Amount(available)),
            16..=20 => withdrawal(firm, id, code, Amount(available + 1)),
            21 => deposit(firm, id, code, Amount([Amount::MAX.0, u128::MAX][usize::from(self.price % 2)])),
            22 => TransferTerms { asset: asset("CHF"), ..paid_in },
            23 => TransferTerms { firm: FirmId([8, u32::MAX][usize::from(self.price % 2)]), ..paid_in },
            24 => TransferTerms { id: 0, ..paid_in },
            25 => return Transfer { direction: b'X', ..paid_in.body() },
            _ => paid_in,
        };
        terms.body()
    }
}
