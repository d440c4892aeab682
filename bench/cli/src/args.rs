//! The options of the bench commands.

use clap::Args;
use clap::builder::RangedU64ValueParser;
use lockstep_bench::load::options::{IN_FLIGHT_MAX, LoadOptions, Pace, RATE_PER_S_MAX};
use lockstep_bench::load::schedule::Profile;
use lockstep_bench::load::stream::{Market, Mix};
use lockstep_bench::load::sweep::Range;
use lockstep_bench::load::terms::Values;
use lockstep_bench::measure::thread::Idle;
use lockstep_bench::runner::options::{DAY, OptionError, duration_in, parse_login};
use lockstep_client::request::symbol;
use lockstep_net::DriverKind;
use lockstep_runtime::notation::Decimal;
use lockstep_wire::ouch::outbound::TradingTerms;
use lockstep_wire::soup::Login;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;
use thiserror::Error;

/// The load. `lockstep-dev` also sends it to an echo server.
#[derive(Clone, Debug, Args)]
pub struct LoadArgs {
    /// Requests per second over all sessions (open loop).
    #[arg(
        long,
        value_name = "N",
        default_value_t = 20_000,
        value_parser = clap::value_parser!(u64).range(1..=RATE_PER_S_MAX),
        conflicts_with = "in_flight"
    )]
    pub rate: u64,
    /// How the requests are spread: even, bursts:N (N at once), market (as on a recorded day).
    #[arg(long, default_value = "even", conflicts_with = "in_flight")]
    pub profile: Profile,
    /// Find the highest rate that the venue sustains, between FROM and TO requests per second.
    #[arg(long, value_name = "FROM:TO", conflicts_with_all = ["in_flight", "rate"])]
    pub sweep: Option<Range>,
    /// Use a closed loop instead, with this many requests in flight per session.
    #[arg(long, value_name = "N", value_parser = in_flight_parser())]
    pub in_flight: Option<usize>,
    /// Weights of enter:cancel:replace:cross.
    #[arg(long, default_value = "430:390:50:130", value_parser = parse_mix)]
    pub mix: Mix,
    /// Seed of the generated orders
    #[arg(long, default_value_t = 1)]
    pub seed: u64,
    /// Load before the measurement, which is not counted
    #[arg(long, value_name = "DURATION", default_value = "2s", value_parser = duration_in(Duration::ZERO..=DAY))]
    pub warm_up: Duration,
    /// How long to measure
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = duration_in(Duration::from_millis(1)..=DAY))]
    pub duration: Duration,
    /// Maximum number of requests in flight per session.
    #[arg(long, value_name = "N", default_value_t = 16_384, value_parser = in_flight_parser())]
    pub in_flight_max: usize,
    /// Maximum number of resting orders per session.
    #[arg(long, value_name = "N", default_value_t = 1_000)]
    pub resting_max: usize,
    /// Core of the load generator.
    #[arg(long, value_name = "CORE")]
    pub core: Option<usize>,
    /// Idle strategy of the load generator.
    #[arg(long, value_enum, default_value_t = Idle::Spin)]
    pub idle: Idle,
    /// Socket driver: auto, io_uring or epoll.
    #[arg(long, default_value = "auto")]
    pub driver: DriverKind,
    /// Symbols to trade, separated by commas. Every session trades all of them
    #[arg(long = "symbol", value_name = "SYMBOL", default_value = "LKST", value_delimiter = ',', value_parser = parse_symbol)]
    pub symbols: Vec<Symbol>,
    /// Price at which the load trades, for all symbols or for each. No other client may trade within 50 ticks of it
    #[arg(long, value_name = "PRICE", default_value = "100", value_delimiter = ',')]
    pub price: Vec<Decimal>,
    /// Distance between the prices of the orders, for all symbols or for each [default: the instrument's tick size]
    #[arg(long, value_name = "PRICE", value_delimiter = ',')]
    pub tick_size: Vec<Decimal>,
    /// Quantity of every order, for all symbols or for each [default: 100 of the instrument's smallest unit, rounded up
    /// to whole lots]
    #[arg(long, value_name = "QUANTITY", value_delimiter = ',')]
    pub quantity: Vec<Decimal>,
    /// Write the raw histograms to files PREFIX-CLASS.hgrm.
    #[arg(long, value_name = "PREFIX")]
    pub hgrm: Option<PathBuf>,
    /// Write an HdrHistogram interval log of all request classes combined.
    #[arg(long, value_name = "FILE", conflicts_with = "sweep")]
    pub hlog: Option<PathBuf>,
    /// Write the report as a self-contained HTML file with charts.
    #[arg(long, value_name = "FILE")]
    pub html: Option<PathBuf>,
}

#[derive(Clone, Debug, Args)]
pub struct OrderArgs {
    /// OUCH address of the venue, or of any nodes of a cluster, separated by commas; sessions follow the leader.
    #[arg(long = "address", value_name = "ADDRESS", required = true, value_delimiter = ',', value_parser = parse_address)]
    pub addresses: Vec<SocketAddr>,
    /// USER:PASSWORD of a session that sends; can be repeated. The first, third, fifth … session buys and the others
    /// sell, so give sessions of two firms in turn.
    #[arg(long = "login", value_name = "USER:PASSWORD", required_unless_present = "sessions", value_parser = parse_login)]
    pub logins: Vec<Login>,
    /// Number of sessions that send, with names from --login-pattern.
    #[arg(long, value_name = "N", requires = "pattern", conflicts_with = "logins", value_parser = clap::value_parser!(u64).range(1..=10_000))]
    pub sessions: Option<u64>,
    /// USER:PASSWORD for these sessions; % in USER stands for 1, 2, 3 …
    #[arg(long = "login-pattern", value_name = "USER:PASSWORD", id = "pattern", requires = "sessions")]
    pub pattern: Option<String>,
    /// USER:PASSWORD of a session that only stays logged in; can be repeated.
    #[arg(long = "idle-login", value_name = "USER:PASSWORD", value_parser = parse_login)]
    pub idle_logins: Vec<Login>,
    /// Number of additional sessions that only stay logged in. Their users are numbered after the senders.
    #[arg(long, value_name = "N", default_value_t = 0, value_parser = clap::value_parser!(u64).range(0..=10_000))]
    pub idle_sessions: u64,
    #[command(flatten)]
    pub load: LoadArgs,
}

/// Why an option of `bench order` is invalid.
#[derive(Debug, Error)]
pub enum ArgumentError {
    #[error("numbered sessions require --sessions and --login-pattern")]
    NoPattern,
    #[error("a login pattern for several sessions needs a % in USER")]
    NoPlaceholder,
    #[error("the host has no address")]
    NoAddress,
    #[error("a symbol has 1 to 8 printable characters without spaces")]
    Symbol,
    #[error("a mix is four weights, not all 0: enter:cancel:replace:cross")]
    Mix,
    #[error(transparent)]
    Login(OptionError),
    #[error(transparent)]
    Resolve(std::io::Error),
}

impl OrderArgs {
    /// The sessions that send.
    pub fn senders(&self) -> Result<Vec<Login>, ArgumentError> {
        match self.sessions {
            Some(sessions) => self.patterned(0, sessions),
            None => Ok(self.logins.clone()),
        }
    }

    /// The sessions that only stay logged in.
    pub fn idle(&self) -> Result<Vec<Login>, ArgumentError> {
        let patterned = self.patterned(self.sessions.unwrap_or(0), self.idle_sessions)?;
        Ok([self.idle_logins.as_slice(), &patterned].concat())
    }

    /// Returns `count` logins from the pattern, skipping the first `skipped`.
    fn patterned(&self, skipped: u64, count: u64) -> Result<Vec<Login>, ArgumentError> {
        if count == 0 {
            return Ok(Vec::new());
        }
        let Some(pattern) = &self.pattern else {
            return Err(ArgumentError::NoPattern);
        };
        if !pattern.contains('%') && skipped + count > 1 {
            return Err(ArgumentError::NoPlaceholder);
        }
        (skipped + 1..=skipped + count)
            .map(|number| parse_login(&pattern.replacen('%', &number.to_string(), 1)).map_err(ArgumentError::Login))
            .collect()
    }
}

/// Resolves `HOST:PORT`, preferably to an IPv4 address.
fn parse_address(text: &str) -> Result<SocketAddr, ArgumentError> {
    let found = lockstep_net::resolve_address(text).map_err(ArgumentError::Resolve)?;
    let address = found.into_iter().min_by_key(SocketAddr::is_ipv6);
    address.ok_or(ArgumentError::NoAddress)
}

impl LoadArgs {
    /// The market of each symbol, in the units of its entry in `terms`.
    pub fn markets(&self, terms: &[TradingTerms]) -> anyhow::Result<Vec<Market>> {
        let symbols = self.symbols.len();
        for (option, values) in
            [("--price", &self.price), ("--tick-size", &self.tick_size), ("--quantity", &self.quantity)]
        {
            let count = values.len();
            anyhow::ensure!(
                count <= 1 || count == symbols,
                "{option} has {count} values for {symbols} symbol(s): give one value, or one for each symbol"
            );
        }
        let market = |(index, Symbol(symbol)): (usize, &Symbol)| {
            let own = |values: &[Decimal]| values.get(index).or(values.first()).copied();
            let price = own(&self.price).expect("the option has a default");
            let values = Values { price, tick_size: own(&self.tick_size), quantity: own(&self.quantity) };
            values.market(*symbol, terms.iter().find(|it| it.symbol == *symbol))
        };
        self.symbols.iter().enumerate().map(market).collect()
    }

    /// The options for a load on `address`, without [`Self::markets`].
    pub fn options(&self, address: SocketAddr, logins: Vec<Login>, idle_logins: Vec<Login>) -> LoadOptions {
        LoadOptions {
            address,
            other_addresses: Vec::new(),
            driver: self.driver,
            logins,
            idle_logins,
            markets: Vec::new(),
            pace: match self.in_flight {
                Some(requests) => Pace::Window { requests },
                None => Pace::Rate { per_s: self.rate },
            },
            profile: self.profile,
            mix: self.mix,
            seed: self.seed,
            warm_up: self.warm_up,
            duration: self.duration,
            in_flight_max: self.in_flight_max,
            resting_max: self.resting_max,
            core: self.core,
            idle: self.idle,
            policy: String::new(),
            server_layout: String::new(),
            counters: None,
            venue_pid: None,
        }
    }
}

/// A symbol as on the wire.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Symbol(pub [u8; 8]);

fn parse_symbol(text: &str) -> Result<Symbol, ArgumentError> {
    symbol(text).map(Symbol).ok_or(ArgumentError::Symbol)
}

fn in_flight_parser() -> RangedU64ValueParser<usize> {
    RangedU64ValueParser::<usize>::new().range(1..=IN_FLIGHT_MAX as u64)
}

fn parse_mix(text: &str) -> Result<Mix, ArgumentError> {
    let weights: Vec<u32> = text.split(':').filter_map(|weight| weight.parse().ok()).collect();
    match weights.as_slice() {
        [enter, cancel, replace, cross] if text.split(':').count() == 4 && weights.iter().any(|weight| *weight > 0) => {
            Ok(Mix { enter: *enter, cancel: *cancel, replace: *replace, cross: *cross })
        }
        _ => Err(ArgumentError::Mix),
    }
}
