//! `bench replay-market`: sends the orders of recorded market data (ITCH or LOBSTER) to a venue, one file after the
//! other, and compares the results.

use crate::itch::plan::{ItchRecording, needs};
use crate::itch::reader::{ItchFile, is_itch};
use crate::itch::survey::survey;
use crate::local::{LocalLimits, LocalVenue};
use crate::market::link::VenueLink;
use crate::market::lobster::{LobsterFiles, symbol_of};
use crate::market::replay::{MISMATCHES_MAX, ReplayOptions, WINDOW_MAX};
use crate::market::report::Report;
use crate::market::rows::LobsterRecording;
use crate::market::run::{Recording, run as run_replay};
use crate::market::sockets::{SocketLink, SocketOptions};
use anyhow::Result;
use clap::Args;
use lockstep_bench::measure::setting::Setting;
use lockstep_bench::measure::thread::Idle;
use lockstep_bench::runner::options::{DAY, duration_in, parse_login};
use lockstep_bench::runner::{self, Output, Verdict, progress};
use lockstep_client::request;
use lockstep_net::DriverKind;
use lockstep_wire::soup::Login;
use serde::Serialize;
use std::fmt;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

#[derive(Clone, Debug, Args)]
pub struct ReplayMarketArgs {
    /// LOBSTER message files, plain or .xz (the order-book file next to each is found by its name), or ITCH 5.0 files,
    /// plain or .gz, recognised by `itch` in their names.
    #[arg(required = true)]
    files: Vec<PathBuf>,
    /// OUCH address of the venue; default: the state machine in this process.
    #[arg(long, requires_all = ["maker", "taker", "reveal"])]
    address: Option<SocketAddr>,
    /// USER:PASSWORD for resting orders.
    #[arg(long, value_name = "USER:PASSWORD", value_parser = parse_login)]
    maker: Option<Login>,
    /// USER:PASSWORD for aggressors.
    #[arg(long, value_name = "USER:PASSWORD", value_parser = parse_login)]
    taker: Option<Login>,
    /// USER:PASSWORD for liquidity that the file shows only when it trades.
    #[arg(long, value_name = "USER:PASSWORD", value_parser = parse_login)]
    reveal: Option<Login>,
    /// Maximum number of requests in flight.
    #[arg(long, value_name = "N", default_value_t = 64, value_parser = clap::value_parser!(u16).range(1..=WINDOW_MAX as i64))]
    in_flight: u16,
    /// Only print the `[[instrument]]` tables that a venue needs for the files.
    #[arg(long)]
    print_instruments: bool,
    /// Maximum number of rows (ITCH: messages) to replay.
    #[arg(long, value_name = "N", default_value_t = u64::MAX, hide_default_value = true)]
    limit: u64,
    /// Minimum number of compared rows (ITCH: reproduced events) for a valid result.
    #[arg(long, value_name = "N", default_value_t = 1)]
    rows_min: u64,
    /// Stop after this many mismatches.
    #[arg(long, value_name = "N", default_value_t = 20, value_parser = clap::value_parser!(u16).range(1..=MISMATCHES_MAX as i64))]
    mismatches_max: u16,
    /// How long to wait for a response
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = duration_in(Duration::from_millis(1)..=DAY))]
    timeout: Duration,
    /// Do not cancel the orders that rest at the end.
    #[arg(long)]
    keep_book: bool,
    /// Socket driver: auto, io_uring or epoll.
    #[arg(long, default_value = "auto")]
    driver: DriverKind,
    /// Idle strategy while waiting for responses.
    #[arg(long, value_enum, default_value_t = Idle::Yield)]
    idle: Idle,
}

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

pub fn run(args: &ReplayMarketArgs, out: &mut Output<'_>) -> Result<Verdict> {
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
    let symbol = request::symbol(&ticker).unwrap_or([b' '; 8]);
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

/// Runs a replay and shows its progress.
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

#[cfg(test)]
mod tests {
    use crate::Arguments;
    use crate::market::lobster::LobsterError;
    use clap::Parser;
    use lockstep_bench::runner::Verdict;
    use std::assert_matches;

    fn parse(line: &str) -> Result<Arguments, clap::Error> {
        Arguments::try_parse_from(std::iter::once("bench").chain(line.split_whitespace()))
    }

    #[test]
    fn invalid_options_report_expected_form() {
        let cases = [
            ("replay-market", "<FILES>"),
            ("replay-market --address 127.0.0.1:1 f", "--maker"),
            ("replay-market --in-flight 0 f", "1..=1024"),
        ];
        for (line, expected) in cases {
            let error = parse(line).expect_err(line).to_string();
            assert!(error.contains(expected), "{line}: {error}");
        }
    }

    #[test]
    fn replay_market_reports_verdict() {
        let directory = tempfile::tempdir().expect("temporary directory");
        let write = |name: &str, text: &str| std::fs::write(directory.path().join(name), text).expect("write");
        write("X_message_1.csv", "1.0,7,0,0,-1,1\n2.0,1,5,10,10000,1\n");
        write("X_orderbook_1.csv", "10500,5,10000,1\n10500,5,10000,11\n");
        let verdict = |options: &str| {
            let line = format!("replay-market {options} {}", directory.path().join("X_message_1.csv").display());
            let mut out = Vec::new();
            let verdict = crate::run(&parse(&line).expect("valid"), &mut out).expect("run");
            (verdict, String::from_utf8(out).expect("text"))
        };
        let (good, table) = verdict("");
        assert!(good == Verdict::Ok && table.contains("\nX_message_1.csv (X, "), "{table}");
        let (good, json) = verdict("--json --rows-min 1");
        let json: serde_json::Value = serde_json::from_str(&json).expect("one JSON object");
        assert!(good == Verdict::Ok && json["files"][0]["report"]["compared"]["rows"] == 1, "{json}");
        assert_eq!(verdict("--rows-min 2").0, Verdict::Invalid);
        assert_eq!(verdict("--limit 1").0, Verdict::Invalid);
        let missing = parse("replay-market absent_message.csv").expect("valid");
        let error = crate::run(&missing, &mut Vec::new()).expect_err("no such file");
        assert_matches!(error.downcast_ref(), Some(LobsterError::Read { .. }), "{error}");
    }
}
