//! Runs scenarios: scripts for a new small venue, whose events must be exactly the expected ones.

use super::script::{Line, parse};
use super::*;
use lockstep_record::{Quantity, Side};

/// One scenario of a file.
#[derive(Clone, Debug)]
pub struct Scenario {
    pub title: String,
    /// Number (from 1) and text of each line that is neither blank nor a comment.
    pub lines: Vec<(usize, String)>,
}

/// Splits a file into its scenarios. Before the first title, only blank lines and comments are allowed.
pub fn scenarios(text: &str) -> Result<Vec<Scenario>, String> {
    let mut scenarios: Vec<Scenario> = Vec::new();
    for (at, line) in (1..).zip(text.lines()) {
        let line = line.trim();
        if let Some(title) = line.strip_prefix("== ") {
            let title = title.trim().to_string();
            if scenarios.iter().any(|other| other.title == title) {
                return Err(format!("line {at}: a second scenario '{title}'"));
            }
            let lines = Vec::new();
            scenarios.push(Scenario { title, lines });
        } else if !line.is_empty() && !line.starts_with("# ") && line != "#" {
            let scenario = scenarios.last_mut();
            let scenario = scenario.ok_or(format!("line {at}: before the first '== title'"))?;
            scenario.lines.push((at, line.to_string()));
        }
    }
    let silent = |scenario: &&Scenario| !scenario.lines.iter().any(|line| line.1.starts_with('>'));
    if let Some(scenario) = scenarios.iter().find(silent) {
        return Err(format!("'{}' demands nothing", scenario.title));
    }
    Ok(scenarios)
}

/// The venue and the epochs of its connections.
struct Stage {
    driver: Driver,
}

impl Stage {
    fn play(&mut self, line: &str) -> Result<Vec<String>, String> {
        match parse(line)? {
            Line::Command(mut command) => {
                let session = SessionId(command.session);
                let view = self.driver.machine.session(session);
                command.epoch = view.map_or(0, |view| view.epoch.0);
                Ok(lines(&self.driver.send(&[command])))
            }
            Line::Later(ns) => {
                // The batch itself advances the time by 1 ns.
                self.driver.timestamp += ns.saturating_sub(1);
                Ok(lines(&self.driver.send(&[])))
            }
            Line::Term => Ok(lines(&self.driver.term_start())),
            Line::Book(symbol) => self.book(symbol),
            Line::Funded(maker_fee, taker_fee) => {
                self.driver.send(&funded::fund_small_venue(maker_fee, taker_fee));
                Ok(Vec::new())
            }
            Line::MarketBuys(maker_fee, taker_fee, quote_fee_max) => {
                self.driver.send(&funded::allow_market_buys(maker_fee, taker_fee, quote_fee_max));
                Ok(Vec::new())
            }
            Line::Balances => Ok(funded::balance_lines(&self.driver.machine)),
        }
    }

    /// The orders of a book as lines, bids first, each side best first.
    fn book(&self, symbol: [u8; 8]) -> Result<Vec<String>, String> {
        let machine = &self.driver.machine;
        let instrument = machine.instruments().find(|view| view.symbol == symbol);
        let instrument = instrument.ok_or("no instrument has this symbol")?.instrument;
        let sides = [Side::Buy, Side::Sell].into_iter();
        let orders = sides.flat_map(|side| machine.book_orders(instrument, side));
        let output = orders.map(|order| {
            let who = user_ref(order.user_ref);
            let session = order.session.0;
            let side = order.side as char;
            let price = order.price.0;
            let reserve = match order.open - order.shown {
                Quantity::ZERO => String::new(),
                reserve => format!(" reserve {reserve}"),
            };
            format!("{side} {} @{price} {session} {who}{reserve}", order.shown)
        });
        let output: Vec<String> = output.collect();
        Ok(if output.is_empty() { vec!["empty".into()] } else { output })
    }
}

/// The log of a scenario.
pub fn log_of(scenario: &Scenario) -> Result<Vec<(BatchInfo, Records)>, String> {
    let driver = venue_of(Driver::logging());
    let mut stage = Stage { driver };
    let commands = scenario.lines.iter().map(|(_, line)| line);
    for line in commands.filter(|line| !line.starts_with('>')) {
        stage.play(line)?;
    }
    Ok(stage.driver.log.unwrap_or_default())
}

/// Runs a scenario. An error names the line, and ends with all events of the venue in the notation of a script.
pub fn run(scenario: &Scenario) -> Result<(), String> {
    let mut stage = Stage { driver: venue() };
    let mut log = String::new();
    let mut output: std::collections::VecDeque<String> = Default::default();
    let mut wrong: Option<String> = None;
    let mut fail = |at: usize, error: String| {
        if wrong.is_none() {
            wrong = Some(format!("line {at}: {error}"));
        }
    };
    let mut last = 0;
    for (at, line) in &scenario.lines {
        if let Some(wanted) = line.strip_prefix('>') {
            let wanted = wanted.trim();
            match output.pop_front() {
                Some(output) if output == wanted => {}
                Some(output) => fail(*at, format!("expected '{wanted}', got '{output}'")),
                None => fail(*at, format!("expected '{wanted}', got no further event")),
            }
            continue;
        }
        if !output.is_empty() {
            fail(last, format!("unexpected events {output:?}"));
        }
        last = *at;
        match stage.play(line) {
            Ok(responses) => {
                log += &format!("    {line}\n");
                log.extend(responses.iter().map(|line| format!("    > {line}\n")));
                output = responses.into();
            }
            Err(error) => {
                fail(*at, format!("cannot parse '{line}': {error}"));
                break;
            }
        }
    }
    if !output.is_empty() {
        fail(last, format!("unexpected events {output:?}"));
    }
    wrong.map_or(Ok(()), |wrong| Err(format!("{wrong}\n  actual events:\n{log}")))
}

/// Runs one scenario given as text, without a title.
pub fn check(script: &str) {
    let all = scenarios(&format!("== a scenario\n{script}")).unwrap();
    if let Err(wrong) = run(&all[0]) {
        panic!("{wrong}");
    }
}
