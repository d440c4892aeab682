//! Prints the result of a rehearsal as tables or as JSON.

use super::change::Change;
use super::comparison::Findings;
use super::observer::reject_name;
use super::tally::{Counts, Tally};
use crate::print::fields::{trimmed, word};
use lockstep_record::Scale;
use lockstep_record::event::RejectReason;
use lockstep_runtime::notation::Table;
use lockstep_runtime::notation::utc::Utc;
use serde_json::{Map, Value, json};
use std::io::{self, Write};

const CAVEAT: &str = "The orders are the recorded ones. Clients would have reacted to other responses, so results after \
    the first difference are an estimate.";
/// The fields of a firm that the table shows.
const COLUMNS: [&str; 8] = ["accepted", "rejects", "cancels", "fills", "bought", "buy_price", "sold", "sell_price"];

pub struct Report<'a> {
    pub change: &'a Change,
    pub findings: &'a Findings,
}

impl Report<'_> {
    pub fn to_json(&self) -> Value {
        let Self { change, findings } = *self;
        let differences = findings.differences.iter().map(|(instrument, difference)| {
            let [recorded, rehearsed] = difference.responses.map(|response| response.map(|it| it.to_string()));
            json!({
                "symbol": instrument.symbol(),
                "sequence": difference.at.sequence,
                "time": Utc(difference.at.time_ns).to_string(),
                "recorded": recorded,
                "rehearsed": rehearsed,
            })
        });
        let firms = findings.firms.iter().map(|((firm, instrument), tallies)| {
            let [recorded, rehearsed] = tallies.each_ref().map(|tally| tally_fields(tally, instrument.scale()));
            json!({"firm": trimmed(firm), "symbol": instrument.symbol(), "recorded": recorded, "rehearsed": rehearsed})
        });
        json!({
            "change": {"name": change.name, "symbol": change.symbol, "before": change.before, "after": change.after},
            "first_sequence": findings.first.sequence,
            "first_time": Utc(findings.first.time_ns).to_string(),
            "last_sequence": findings.last.sequence,
            "last_time": Utc(findings.last.time_ns).to_string(),
            "orders": findings.orders(),
            "differences": differences.collect::<Vec<_>>(),
            "totals": {"recorded": count_fields(&findings.totals[0]), "rehearsed": count_fields(&findings.totals[1])},
            "firms": firms.collect::<Vec<_>>(),
            "warnings": Vec::from_iter(self.warning()),
            "caveat": CAVEAT,
        })
    }

    pub fn write_text(&self, out: &mut impl Write) -> io::Result<()> {
        let Self { change, findings } = *self;
        let Findings { first, last, .. } = *findings;
        let scope = change.symbol.as_ref().map_or_else(String::new, |symbol| format!(" for {symbol}"));
        let mut summary = Table::default();
        summary.extend([
            ["change".to_owned(), format!("{}{scope}: {} -> {}", change.name, change.before, change.after)],
            ["from".to_owned(), format!("record {} at {}", first.sequence, Utc(first.time_ns))],
            ["until".to_owned(), format!("record {} at {}", last.sequence, Utc(last.time_ns))],
            ["orders".to_owned(), findings.orders().to_string()],
        ]);
        writeln!(out, "{summary}")?;
        if findings.differences.is_empty() {
            writeln!(out, "No difference: every order got the same accepts, rejects, fills and cancels.")?;
        } else {
            writeln!(out, "{}", self.totals())?;
            writeln!(
                out,
                "First difference in each instrument (orders are SESSION:USER-REF-NUM):\n{}",
                self.differences()
            )?;
            writeln!(
                out,
                "Firms whose results differ (recorded -> rehearsed; prices are averages):\n{}",
                self.firms()
            )?;
        }
        if let Some(warning) = self.warning() {
            writeln!(out, "warning: {warning}")?;
        }
        writeln!(out, "{CAVEAT}")
    }

    fn totals(&self) -> Table {
        let totals = &self.findings.totals;
        let mut table = Table::new(["", "recorded", "rehearsed"]).align_numbers();
        let mut row = |name: &str, count: &dyn Fn(&Counts) -> u64| {
            table.row([name.to_owned(), count(&totals[0]).to_string(), count(&totals[1]).to_string()]);
        };
        row("accepted", &|counts| counts.accepted);
        row("fills", &|counts| counts.fills);
        row("cancels", &|counts| counts.cancels);
        row("rejects", &Counts::reject_count);
        for reason in RejectReason::ALL {
            let count = |counts: &Counts| counts.rejects.get(&(*reason as u16)).copied().unwrap_or(0);
            if count(&totals[0]) != count(&totals[1]) {
                row(&format!("  {}", reject_name(*reason)), &count);
            }
        }
        table
    }

    fn differences(&self) -> Table {
        let mut table = Table::new(["symbol", "record", "time", "recorded", "rehearsed"]);
        table.extend(self.findings.differences.iter().map(|(instrument, difference)| {
            let [recorded, rehearsed] = difference.responses.map(|it| it.map_or("-".to_owned(), |it| it.to_string()));
            let at = difference.at;
            [instrument.symbol(), at.sequence.to_string(), Utc(at.time_ns).to_string(), recorded, rehearsed]
        }));
        table
    }

    fn firms(&self) -> Table {
        let mut table = Table::new(["firm", "symbol"].iter().chain(&COLUMNS).map(|name| name.replace('_', " ")));
        for ((firm, instrument), tallies) in self.findings.firms.iter().filter(|(_, [one, other])| one != other) {
            let fields = tallies.each_ref().map(|tally| tally_fields(tally, instrument.scale()));
            let cells = COLUMNS.map(|name| {
                let cell = |value: &Value| if value.is_null() { "-".to_owned() } else { word(value) };
                let [recorded, rehearsed] = fields.each_ref().map(|fields| cell(&fields[name]));
                if recorded == rehearsed { recorded } else { format!("{recorded} -> {rehearsed}") }
            });
            table.row([trimmed(firm), instrument.symbol()].into_iter().chain(cells));
        }
        table
    }

    fn warning(&self) -> Option<String> {
        let count = self.findings.unreliable.len();
        let first = self.findings.unreliable.first()?;
        Some(format!(
            "{count} operator command(s) or login(s) had another result, or name a trade or order whose number may have \
             shifted. The first is record {first}; to exclude them, add --until {}",
            first - 1
        ))
    }
}

fn count_fields(counts: &Counts) -> Value {
    let codes: Map<_, _> = counts.rejects.iter().map(|(code, count)| (format!("0x{code:02X}"), json!(count))).collect();
    json!({
        "accepted": counts.accepted,
        "rejects": counts.reject_count(),
        "reject_reasons": codes,
        "cancels": counts.cancels,
        "fills": counts.fills,
    })
}

fn tally_fields(tally: &Tally, scale: Scale) -> Value {
    let mut fields = count_fields(&tally.counts);
    fields["bought"] = json!(tally.bought.quantity(scale));
    fields["buy_price"] = json!(tally.bought.average_price(scale));
    fields["sold"] = json!(tally.sold.quantity(scale));
    fields["sell_price"] = json!(tally.sold.average_price(scale));
    fields
}
