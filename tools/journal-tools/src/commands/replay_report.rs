//! Prints the state that `journal replay` computed.

use super::difference::Difference;
use crate::print::fields::{text, trimmed};
use crate::print::letters;
use crate::print::output::{Failure, per_second, row};
use crate::print::readable::decimals;
use crate::read::journal_dir::OpenedJournal;
use crate::replay::Replayed;
use crate::replay::stream_hash::StreamHashes;
use clap::ValueEnum;
use lockstep_admin_api::protocol::FEE_ACCOUNT;
use lockstep_core::StateMachine;
use lockstep_core::inspect::{AssetView, BalanceView, InstrumentView, LevelView, OrderView, SessionView};
use lockstep_record::{Amount, FirmId, InstrumentId, Scale, Side};
use lockstep_runtime::fatal::ExitCode;
use lockstep_runtime::notation::utc::Utc;
use lockstep_runtime::notation::{Decimal, Table, escaped};
use serde_json::{Value, json};
use std::io::Write;

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Detail {
    /// The price levels of every instrument
    Books,
    /// Every account's balances
    Balances,
    /// Every open order
    Orders,
    /// Every session, with its next outbound sequence number
    Sessions,
    /// Length and SHA-256 of the day's outbound streams, regenerated from the log
    Streams,
}

/// The firm and the instrument to which the details are limited.
pub struct Only {
    firm: Option<FirmId>,
    instrument: Option<InstrumentId>,
}

impl Only {
    pub fn find(machine: &StateMachine, firm: Option<&str>, symbol: Option<&str>) -> Result<Self, Failure> {
        let missing = |option: &str, name: &str| {
            let sequence = machine.last_sequence();
            let message =
                format!("--{option} {}: the venue had no such {option} at sequence {sequence}", escaped(name));
            Failure::new(ExitCode::CheckFailed, message)
        };
        let firm = firm.map(|code| {
            let named = machine.firms().find(|it| trimmed(&it.code).eq_ignore_ascii_case(code)).map(|it| it.firm);
            named
                .or(code.eq_ignore_ascii_case(FEE_ACCOUNT).then_some(FirmId::FEES))
                .ok_or_else(|| missing("firm", code))
        });
        let instrument = symbol.map(|symbol| {
            let named = machine.instruments().find(|it| trimmed(&it.symbol).eq_ignore_ascii_case(symbol));
            named.map(|it| it.instrument).ok_or_else(|| missing("symbol", symbol))
        });
        Ok(Self { firm: firm.transpose()?, instrument: instrument.transpose()? })
    }

    fn has_firm(&self, firm: FirmId) -> bool {
        self.firm.is_none_or(|only| only == firm)
    }
}

pub struct Report<'a> {
    pub is_json: bool,
    pub details: &'a [Detail],
    pub only: Only,
    pub difference: Option<Difference>,
    /// See [`Replayed::not_compared_after`].
    pub not_compared_after: Option<u64>,
    pub opened: &'a OpenedJournal,
    pub replayed: &'a Replayed,
    pub streams: Option<&'a StreamHashes>,
}

impl Report<'_> {
    pub fn print(&self, out: &mut impl Write) -> Result<(), Failure> {
        if self.is_json {
            writeln!(out, "{}", self.to_json())?;
            return Ok(());
        }
        self.print_state(out)?;
        self.difference.iter().try_for_each(|difference| difference.print(out))?;
        if self.details.contains(&Detail::Sessions) {
            self.print_sessions(out)?;
        }
        if self.details.contains(&Detail::Books) {
            self.print_books(out)?;
        }
        if self.details.contains(&Detail::Balances) {
            self.print_balances(out)?;
        }
        if self.details.contains(&Detail::Orders) {
            self.print_orders(out)?;
        }
        self.print_streams(out)
    }

    fn machine(&self) -> &StateMachine {
        &self.replayed.machine
    }

    fn speed(&self) -> u64 {
        per_second(self.replayed.records, self.replayed.elapsed)
    }

    fn print_state(&self, out: &mut impl Write) -> Result<(), Failure> {
        let replayed = self.replayed;
        let machine = self.machine();
        row(out, "journal", self.opened.directory.display())?;
        let counts = format!("{} batches, {} records", replayed.batches, replayed.records);
        row(out, "applied", counts)?;
        if replayed.first_sequence > 1 {
            let from = format!("sequence {}, after a snapshot", replayed.first_sequence);
            row(out, "applied from", from)?;
        }
        if replayed.log_buffer_batches > 0 {
            let ahead =
                format!("{} batches, not yet in segments (--segments-only excludes them)", replayed.log_buffer_batches);
            row(out, "from log buffer", ahead)?;
        }
        if replayed.uncommitted_batches() > 0 {
            let left =
                format!("the last {} batches: they are not known to be committed", replayed.uncommitted_batches());
            row(out, "not applied", left)?;
        }
        if let Some((applied, of)) = replayed.partial_batch {
            row(out, "partial batch", format!("its first {applied} of {of} records"))?;
        }
        row(out, "log", self.log_state())?;
        row(out, "sequence", machine.last_sequence())?;
        row(out, "index", machine.last_index())?;
        row(out, "term", machine.last_term())?;
        row(out, "time", Utc(machine.last_timestamp().0))?;
        let day = machine.day();
        let state = if day.open { "open" } else { "closed" };
        let name = trimmed(&day.session_name);
        row(out, "day", format!("{} {state}, session `{name}`", day.date))?;
        row(out, "state hash", hex::encode(machine.state_hash()))?;
        row(out, "digest", format!("{:016x}", machine.digest()))?;
        let compared = format!("{} compared, {} too old", replayed.digests_compared, replayed.digests_too_old);
        row(out, "digests in the log", compared)?;
        if let Some(sequence) = self.not_compared_after {
            row(
                out,
                "not compared",
                format!("what follows sequence {sequence}, because only a later batch has its digest"),
            )?;
        }
        row(out, "open orders", machine.open_order_count())?;
        row(out, "firms", machine.firms().count())?;
        row(out, "sessions", machine.sessions().count())?;
        row(out, "instruments", machine.instruments().count())?;
        let counters = machine.counters();
        let counts = format!(
            "{} from ended connections, {} refused commands, {} requests that need no response",
            counters.stale, counters.refused, counters.silent
        );
        row(out, "ignored records", counts)?;
        row(out, "speed", format!("{} records/s", self.speed()))?;
        Ok(())
    }

    fn log_state(&self) -> &'static str {
        match &self.replayed.log_end {
            Some(log_end) => log_end.outcome.meaning(),
            None => "continues after this sequence",
        }
    }

    fn print_sessions(&self, out: &mut impl Write) -> Result<(), Failure> {
        let header = ["session", "user", "firm", "epoch", "next number", "open orders", "connected"];
        let mut table = Table::new(header).align_numbers();
        for session in self.sessions() {
            table.row([
                session.session.0.to_string(),
                trimmed(&session.user),
                self.account(session.firm),
                session.epoch.0.to_string(),
                session.next_outbound.0.to_string(),
                session.open_orders.to_string(),
                session.connected.to_string(),
            ]);
        }
        Ok(write!(out, "\n{table}")?)
    }

    fn sessions(&self) -> impl Iterator<Item = SessionView> + '_ {
        self.machine().sessions().filter(|it| self.only.has_firm(it.firm))
    }

    fn instruments(&self) -> impl Iterator<Item = InstrumentView> + '_ {
        self.machine().instruments().filter(|it| self.only.instrument.is_none_or(|only| only == it.instrument))
    }

    fn balances(&self) -> impl Iterator<Item = BalanceView> + '_ {
        self.machine().balances().filter(|it| self.only.has_firm(it.firm))
    }

    /// A firm's code, or the name of the fee account.
    fn account(&self, firm: FirmId) -> String {
        self.machine().firm_of(firm.0).map_or_else(|| FEE_ACCOUNT.to_owned(), |it| trimmed(&it.code))
    }

    fn print_balances(&self, out: &mut impl Write) -> Result<(), Failure> {
        let mut table = Table::new(["firm", "asset", "total", "held", "available"]).align_numbers();
        for BalanceView { firm, asset, total, held } in self.balances() {
            let amounts = [total, held, Amount(total.0 - held.0)].map(|amount| amount.to_string());
            table.row([self.account(firm), asset.to_string()].into_iter().chain(amounts));
        }
        write!(out, "\n{table}")?;
        if let Some(AssetView { asset, supply, sum }) = self.machine().find_unbalanced_asset() {
            writeln!(out, "THE LEDGER DOES NOT ADD UP: the balances have {sum} {asset}, and the supply is {supply}")?;
        }
        Ok(())
    }

    fn scale(&self, id: InstrumentId) -> Scale {
        self.machine().reference_data(id).unwrap_or_default().scale
    }

    fn print_books(&self, out: &mut impl Write) -> Result<(), Failure> {
        for instrument in self.instruments() {
            let scale = self.scale(instrument.instrument);
            writeln!(
                out,
                "\n{} (instrument {}, tick {}, {:?})",
                trimmed(&instrument.symbol),
                instrument.instrument,
                Decimal::price(instrument.tick_size, scale),
                instrument.state
            )?;
            let header = ["orders", "quantity", "bid", "ask", "quantity", "orders"];
            let mut table = Table::new(header).align_numbers();
            let side = |side| self.machine().depth(instrument.instrument, side);
            let mut bids = side(Side::Buy);
            let mut asks = side(Side::Sell);
            loop {
                let bid = bids.next();
                let ask = asks.next();
                if bid.is_none() && ask.is_none() {
                    break;
                }
                let cell = |level: Option<LevelView>| match level {
                    Some(l) => (
                        l.order_count.to_string(),
                        Decimal::quantity(l.quantity, scale).to_string(),
                        Decimal::price(l.price.0, scale).to_string(),
                    ),
                    None => Default::default(),
                };
                let bid = cell(bid);
                let ask = cell(ask);
                table.row([bid.0, bid.1, bid.2, ask.2, ask.1, ask.0]);
            }
            write!(out, "{table}")?;
        }
        Ok(())
    }

    /// The columns have fixed widths, because a `Table` would hold millions of orders in memory.
    fn print_orders(&self, out: &mut impl Write) -> Result<(), Failure> {
        writeln!(
            out,
            "\n{:>12} firm user   {:>10} {:<8} side {:>14} {:>10} {:>10} tif",
            "reference", "user ref", "symbol", "price", "open", "executed"
        )?;
        for (symbol, order) in self.orders() {
            let scale = self.scale(order.instrument);
            let limit = (!order.price.is_market()).then(|| Decimal::price(order.price.0, scale));
            writeln!(
                out,
                "{:>12} {:<4} {:<6} {:>10} {:<8} {:<4} {:>14} {:>10} {:>10} {}",
                order.reference.0,
                self.account(order.firm),
                self.machine().session(order.session).map(|it| trimmed(&it.user)).unwrap_or_default(),
                order.user_ref.number,
                trimmed(&symbol),
                letters::word("side", order.side).unwrap_or("?"),
                limit.map_or_else(|| "market".to_owned(), |price| price.to_string()),
                Decimal::quantity(order.open, scale),
                Decimal::quantity(order.executed, scale),
                letters::word("time_in_force", order.time_in_force).unwrap_or("?")
            )?;
        }
        Ok(())
    }

    /// Every open order with its symbol: by instrument, bids first, in order of priority.
    fn orders(&self) -> impl Iterator<Item = ([u8; 8], OrderView)> + '_ {
        let machine = self.machine();
        self.instruments().flat_map(move |instrument| {
            [Side::Buy, Side::Sell].into_iter().flat_map(move |side| {
                let orders = machine.book_orders(instrument.instrument, side);
                orders.filter(|order| self.only.has_firm(order.firm)).map(move |order| (instrument.symbol, order))
            })
        })
    }

    fn print_streams(&self, out: &mut impl Write) -> Result<(), Failure> {
        let Some(streams) = self.streams else {
            return Ok(());
        };
        let name = streams.session_name.map(|name| trimmed(&name));
        writeln!(out, "\nstreams of trading session `{}`", name.unwrap_or_default())?;
        let mut table = Table::new(["session", "messages", "bytes", "sha256"]).align_numbers();
        for (session, stream) in &streams.sessions {
            table.row([
                session.to_string(),
                (stream.last_number + 1 - stream.first_number).to_string(),
                stream.bytes.to_string(),
                hex::encode(stream.sha256()),
            ]);
        }
        Ok(write!(out, "{table}")?)
    }

    fn to_json(&self) -> Value {
        let replayed = self.replayed;
        let machine = self.machine();
        let day = machine.day();
        let counters = machine.counters();
        let mut object = json!({
            "journal": self.opened.directory.display().to_string(),
            "batches": replayed.batches,
            "records": replayed.records,
            "first_sequence": replayed.first_sequence,
            "log_buffer_batches": replayed.log_buffer_batches,
            "uncommitted_batches": replayed.uncommitted_batches(),
            "partial_batch": replayed.partial_batch.map(|(applied, of)| json!({"applied": applied, "of": of})),
            "outcome": replayed.log_end.as_ref().map(|log_end| log_end.outcome.name()),
            "stopped": replayed.stopped.as_ref().map(|fatal| fatal.message.clone()),
            "difference": self.difference.as_ref().map(Difference::to_json),
            "sequence": machine.last_sequence().0,
            "index": machine.last_index().0,
            "term": machine.last_term().0,
            "time": Utc(machine.last_timestamp().0).to_string(),
            "time_ns": machine.last_timestamp().0,
            "day": {
                "open": day.open,
                "date": day.date,
                "midnight_ns": day.midnight,
                "session_name": trimmed(&day.session_name),
            },
            "state_hash": hex::encode(machine.state_hash()),
            "digest": format!("{:016x}", machine.digest()),
            "digests_compared": replayed.digests_compared,
            "digests_too_old": replayed.digests_too_old,
            "not_compared_after": self.not_compared_after,
            "open_orders": machine.open_order_count(),
            "counters": {
                "stale": counters.stale,
                "refused": counters.refused,
                "silent": counters.silent,
            },
            "elapsed_ns": replayed.elapsed.as_nanos() as u64,
            "records_per_second": self.speed(),
        });
        let mut put = |name: &str, value: Vec<Value>| object[name] = value.into();
        if self.details.contains(&Detail::Sessions) {
            put("sessions", self.sessions().map(session_json).collect());
        }
        if self.details.contains(&Detail::Books) {
            put("books", self.instruments().map(|i| self.book_json(&i)).collect());
        }
        if self.details.contains(&Detail::Balances) {
            let json = |BalanceView { firm, asset, total, held }| {
                let [total, held] = [total, held].map(|amount| amount.to_string());
                json!({ "firm": firm.0, "firm_code": self.account(firm), "asset": asset.as_str(), "total": total, "held": held })
            };
            put("balances", self.balances().map(json).collect());
        }
        if self.details.contains(&Detail::Orders) {
            let json = |(symbol, order): (_, OrderView)| {
                with_decimals(order_json(symbol, &order), self.scale(order.instrument))
            };
            put("orders", self.orders().map(json).collect());
        }
        if let Some(streams) = self.streams {
            let rows = streams.sessions.iter().map(|(session, stream)| {
                json!({
                    "session": session,
                    "first_number": stream.first_number,
                    "last_number": stream.last_number,
                    "bytes": stream.bytes,
                    "sha256": hex::encode(stream.sha256()),
                })
            });
            put("streams", rows.collect());
        }
        object
    }

    fn book_json(&self, instrument: &InstrumentView) -> Value {
        let scale = self.scale(instrument.instrument);
        let side = |side| -> Vec<Value> {
            let levels = self.machine().depth(instrument.instrument, side);
            levels
                .map(|level| {
                    json!({
                        "price": level.price.0,
                        "quantity": level.quantity,
                        "orders": level.order_count,
                    })
                })
                .map(|level| with_decimals(level, scale))
                .collect()
        };
        let book = json!({
            "instrument": instrument.instrument.0,
            "symbol": trimmed(&instrument.symbol),
            "tick_size": instrument.tick_size,
            "lot_size": instrument.lot_size.0,
            "state": format!("{:?}", instrument.state),
            "bids": side(Side::Buy),
            "asks": side(Side::Sell),
        });
        with_decimals(book, scale)
    }
}

fn with_decimals(mut object: Value, scale: Scale) -> Value {
    object["decimal"] = decimals(object.as_object().into_iter().flatten(), Some(scale));
    object
}

fn session_json(session: SessionView) -> Value {
    json!({
        "session": session.session.0,
        "user": trimmed(&session.user),
        "firm": session.firm.0,
        "connected": session.connected,
        "epoch": session.epoch.0,
        "next_outbound": session.next_outbound.0,
        "open_orders": session.open_orders,
    })
}

fn order_json(symbol: [u8; 8], order: &OrderView) -> Value {
    json!({
        "reference": order.reference.to_string(),
        "session": order.session.0,
        "user_ref_num": order.user_ref.number,
        "user_ref_idx": order.user_ref.index,
        "instrument": order.instrument.0,
        "symbol": trimmed(&symbol),
        "side": text(&[order.side]),
        "price": order.price.0,
        "open": order.open.0,
        "executed": order.executed.0,
        "time_in_force": text(&[order.time_in_force]),
        "display": text(&[order.display]),
        "firm": order.firm.0,
        "client_order_id": trimmed(order.long_client_order_id.or(&order.client_order_id)),
    })
}
