//! `bench replay-market`: sends the orders of recorded market data (ITCH or LOBSTER) to a venue, one file after the
//! other, and compares the results.

use super::args::{ReplayMarketArgs, Symbol, parse_symbol};
use crate::itch::plan::{ItchRecording, needs};
use crate::itch::reader::{ItchFile, is_itch};
use crate::itch::survey::survey;
use crate::local::{LocalLimits, LocalVenue};
use crate::market::link::VenueLink;
use crate::market::lobster::{LobsterFiles, symbol_of};
use crate::market::replay::ReplayOptions;
use crate::market::report::Report;
use crate::market::rows::LobsterRecording;
use crate::market::run::{Recording, run as run_replay};
use crate::market::sockets::{SocketLink, SocketOptions};
use crate::measure::setting::Setting;
use crate::runner::{self, Output, Verdict, progress};
use anyhow::Result;
use serde::Serialize;
use std::fmt;
use std::path::Path;

#[derive(Serialize)]
struct MarketReport {
    files: Vec<FileReport>,
    rows_min: u64,
}

#[derive(Serialize)]
struct FileReport {
    file: String,
    /// The symbol of a LOBSTER file, which has only one.
    symbol: Option<String>,
    setting: Setting,
    /// The counts of the two file formats have different types, so the report is kept rendered.
    report: serde_json::Value,
    #[serde(skip)]
    text: String,
    #[serde(skip)]
    is_clean: bool,
    /// Compared rows or reproduced events.
    compared: u64,
}

impl runner::Report for MarketReport {
    fn setting(&self) -> Option<&Setting> {
        self.files.first().map(|file| &file.setting)
    }

    fn invalid_reasons(&self) -> Vec<String> {
        let mut reasons = Vec::new();
        for FileReport { file, is_clean, compared, .. } in &self.files {
            if !is_clean {
                reasons.push(format!("{file}: the venue's responses do not match the file"));
            }
            if *compared < self.rows_min {
                reasons.push(format!("{file}: {compared} rows compared, fewer than --rows-min {}", self.rows_min));
            }
        }
        reasons
    }
}

impl fmt::Display for MarketReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.files.iter().try_for_each(|file| writeln!(f, "{}\n", file.text))
    }
}

pub(super) fn replay_market(args: &ReplayMarketArgs, out: &mut Output<'_>) -> Result<Verdict> {
    if args.print_instruments {
        out.write(&instrument_tables(args)?)?;
        return Ok(Verdict::Ok);
    }
    let mut files = Vec::new();
    for path in &args.files {
        let replay_file = if is_itch(path) { replay_itch } else { replay_lobster };
        files.push(replay_file(args, path, file_name(path))?);
    }
    out.report("replay-market", &MarketReport { files, rows_min: args.rows_min })
}

fn file_name(path: &Path) -> String {
    let name = path.file_name().unwrap_or_default();
    name.to_string_lossy().into_owned()
}

/// The `[[instrument]]` tables that a venue needs for the files.
fn instrument_tables(args: &ReplayMarketArgs) -> Result<String> {
    let mut symbols: Vec<(String, String)> = Vec::new();
    for path in &args.files {
        if is_itch(path) {
            symbols.extend(itch_instruments(args, path)?);
        } else {
            symbols.push((symbol_of(path)?, file_name(path)));
        }
    }
    // One book per symbol, even if several files contain it.
    symbols.sort();
    symbols.dedup_by(|a, b| a.0 == b.0);
    let mut tables = String::new();
    for (id, (symbol, what)) in (1..).zip(&symbols) {
        tables += &format!("[[instrument]] # {what}\nid = {id}\nsymbol = \"{symbol}\"\ntick_size = 0.0001\n\n");
    }
    Ok(tables)
}

/// Symbol and purpose of each instrument that an ITCH file needs.
fn itch_instruments(args: &ReplayMarketArgs, path: &Path) -> Result<Vec<(String, String)>> {
    let needs = needs(path, args.limit)?;
    let named = |((locate, lane), symbol): (&(u16, u16), &[u8; 8])| {
        let what = match lane {
            0 => format!("stock {locate}"),
            1 => format!("stock {locate}, marketable bids"),
            2 => format!("stock {locate}, marketable asks"),
            _ => format!("stock {locate}, an order that executes out of priority"),
        };
        let symbol = String::from_utf8_lossy(symbol);
        (symbol.trim_end().to_owned(), what)
    };
    Ok(needs.instruments.iter().map(named).collect())
}

fn replay_itch(args: &ReplayMarketArgs, path: &Path, file: String) -> Result<FileReport> {
    if args.address.is_some() {
        // A venue has its own instruments and limits.
        let survey = survey(&mut ItchFile::open(path)?, args.limit)?;
        let recording = ItchRecording::new(ItchFile::open(path)?, survey);
        return replay(args, recording, &[], LocalLimits::default(), file, None);
    }
    let needs = needs(path, args.limit)?;
    let symbols: Vec<_> = needs.instruments.values().copied().collect();
    let limits = LocalLimits::for_live_orders(needs.live_max);
    let recording = ItchRecording::new(ItchFile::open(path)?, needs.survey);
    replay(args, recording, &symbols, limits, file, None)
}

fn replay_lobster(args: &ReplayMarketArgs, path: &Path, file: String) -> Result<FileReport> {
    let files = LobsterFiles::open(path)?;
    let ticker = symbol_of(path)?;
    let Symbol(symbol) = parse_symbol(&ticker).unwrap_or(Symbol([b' '; 8]));
    let recording = LobsterRecording::new(files, symbol);
    let limits = LocalLimits::default();
    replay(args, recording, &[symbol], limits, file, Some(ticker))
}

/// Replays a file through the venue, or through the state machine with these symbols and limits.
fn replay<R: Recording>(
    args: &ReplayMarketArgs,
    recording: R,
    symbols: &[[u8; 8]],
    limits: LocalLimits,
    file: String,
    symbol: Option<String>,
) -> Result<FileReport> {
    let (driver, report) = if let (Some(address), Some(maker), Some(taker), Some(reveal)) =
        (args.address, args.maker, args.taker, args.reveal)
    {
        let mut link = SocketLink::connect(&SocketOptions {
            address,
            logins: [maker, taker, reveal],
            driver: args.driver,
            idle: args.idle,
        })?;
        let last_user_refs = link.last_user_refs();
        let report = replay_through(args, recording, &mut link, last_user_refs, &file)?;
        let driver = link.driver().to_string();
        link.log_out();
        (driver, report)
    } else {
        let users = [*b"MAKER ", *b"TAKER ", *b"REVEAL"];
        let mut venue = LocalVenue::new(&users, symbols, limits)?;
        let report = replay_through(args, recording, &mut venue, [0; 3], &file)?;
        ("state machine in this process".to_owned(), report)
    };
    let what = symbol.as_deref().unwrap_or("ITCH 5.0");
    Ok(FileReport {
        text: format!("{file} ({what}, {driver})\n{report}"),
        is_clean: report.is_clean(),
        compared: report.compared.rows + report.compared.events(),
        report: serde_json::to_value(report)?,
        setting: Setting::new(&driver, "not stated", &format!("client unpinned {}", args.idle)),
        file,
        symbol,
    })
}

/// Runs a replay and shows its progress, if standard error is a terminal.
fn replay_through<R: Recording, L: VenueLink>(
    args: &ReplayMarketArgs,
    recording: R,
    link: &mut L,
    last_user_refs: [u32; 3],
    name: &str,
) -> Result<Report<R::Counts>> {
    let options = ReplayOptions {
        last_user_refs,
        window: usize::from(args.in_flight),
        mismatches_max: usize::from(args.mismatches_max),
        cancels_at_end: !args.keep_book,
        response_timeout: args.timeout,
        rows_max: args.limit,
    };
    let mut show = |row: u64| progress::status(format!("{name}: row {row}"));
    Ok(run_replay(recording, link, options, &mut show)?)
}
