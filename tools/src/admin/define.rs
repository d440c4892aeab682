//! `lockstep admin define …`: creates definitions, and changes the named fields of existing ones.

use super::connection::NodeConnection;
use super::values;
use clap::{Args, Subcommand, ValueEnum};
use lockstep_api::admin::protocol::{
    Command, DefineFirm, DefineInstrument, DefineSession, TickBand, parse,
};
use lockstep_api::config::{AllocationConfig, CollarActionConfig, SelfTradeModeConfig};
use lockstep_runtime::fatal::{ExitCode, Fatal};

#[derive(Subcommand)]
pub enum Define {
    Firm {
        #[arg(long)]
        id: u32,
        /// Up to 4 upper-case letters or digits
        #[arg(long)]
        code: String,
    },
    /// A session; its password is only in the configuration file. What you leave out stays as it is
    Session(Session),
    /// An instrument; what you leave out stays as it is
    Instrument(Instrument),
}

#[derive(Args)]
pub struct Session {
    #[arg(long)]
    id: u32,
    #[arg(long)]
    user: Option<String>,
    /// Code or id
    #[arg(long)]
    firm: Option<String>,
    /// Other firms for which it may enter orders, by code or id
    #[arg(long, value_delimiter = ',', conflicts_with = "no_permitted_firms")]
    permitted_firms: Option<Vec<String>>,
    /// It may enter orders only for its own firm
    #[arg(long)]
    no_permitted_firms: bool,
    #[arg(long, num_args = 0..=1, default_missing_value = "true", require_equals = true)]
    cancel_on_disconnect: Option<bool>,
    /// Whether it may enter orders
    #[arg(long, num_args = 0..=1, default_missing_value = "true", require_equals = true)]
    order_entry: Option<bool>,
    /// It may not enter orders
    #[arg(long, conflicts_with = "order_entry")]
    no_order_entry: bool,
    /// Sessions of one group do not trade with each other; 0: the session is a group of its own
    #[arg(long)]
    self_trade_group: Option<u32>,
    /// What happens to its orders that would trade with their own group
    #[arg(long)]
    self_trade_mode: Option<SelfTradeMode>,
}

#[derive(Clone, Copy, ValueEnum)]
enum SelfTradeMode {
    None,
    Newest,
    Oldest,
    Both,
    Decrement,
}

impl SelfTradeMode {
    fn config(self) -> SelfTradeModeConfig {
        match self {
            Self::None => SelfTradeModeConfig::None,
            Self::Newest => SelfTradeModeConfig::Newest,
            Self::Oldest => SelfTradeModeConfig::Oldest,
            Self::Both => SelfTradeModeConfig::Both,
            Self::Decrement => SelfTradeModeConfig::Decrement,
        }
    }
}

#[derive(Args)]
pub struct Instrument {
    #[arg(long)]
    id: u32,
    #[arg(long)]
    symbol: Option<String>,
    /// As 0.05; default for a new instrument: 0.01
    #[arg(long, value_name = "PRICE", value_parser = values::small_price)]
    tick_size: Option<u32>,
    /// Default for a new instrument: 1
    #[arg(long)]
    lot_size: Option<u32>,
    /// Tick sizes from higher prices on, as FROM_PRICE:TICK_SIZE,… in ascending order: 10.00:0.05,50.00:0.10
    #[arg(long, value_delimiter = ',', value_parser = parse_band, conflicts_with = "no_tick_bands")]
    tick_bands: Option<Vec<TickBand>>,
    /// One tick size at all prices
    #[arg(long)]
    no_tick_bands: bool,
    #[arg(long)]
    allocation: Option<Allocation>,
    /// Smallest share of a pro-rata allocation
    #[arg(long, requires = "allocation")]
    allocation_minimum: Option<u32>,
    /// Percentage that the first order at a price gives in a top-share allocation
    #[arg(long, requires = "allocation")]
    top_share: Option<u32>,
    /// Highest distance between a trade and the reference price, as 5%; 0%: no limit
    #[arg(long, value_name = "SHARE", value_parser = values::share)]
    static_collar: Option<u32>,
    /// Highest distance between a trade and the last trade's price, as 5%; 0%: no limit
    #[arg(long, value_name = "SHARE", value_parser = values::share)]
    dynamic_collar: Option<u32>,
    /// What happens to an order that would trade beyond a collar
    #[arg(long)]
    collar_action: Option<CollarAction>,
    /// Duration of the volatility auction that a collar causes, as 30s
    #[arg(long, value_name = "DURATION", value_parser = parse::milliseconds::<u32>)]
    auction_duration: Option<u32>,
    /// Highest random time that is added to this duration
    #[arg(long, value_name = "DURATION", value_parser = parse::milliseconds::<u32>)]
    auction_random_end: Option<u32>,
    /// Time between two indications during an auction; 0s: only one, at the beginning
    #[arg(long, value_name = "DURATION", value_parser = parse::milliseconds::<u32>)]
    indication_interval: Option<u32>,
}

#[derive(Clone, Copy, ValueEnum)]
enum Allocation {
    PriceTime,
    ProRata,
    TopShare,
}

#[derive(Clone, Copy, ValueEnum)]
enum CollarAction {
    Reject,
    Auction,
}

fn parse_band(text: &str) -> Result<TickBand, String> {
    let band = text.split_once(':').and_then(|(from_price, tick_size)| {
        Some(TickBand {
            from_price: values::small_price(from_price).ok()?,
            tick_size: values::small_price(tick_size).ok()?,
        })
    });
    band.ok_or_else(|| {
        format!("`{text}` is no tick band; write FROM_PRICE:TICK_SIZE, as 10.00:0.05")
    })
}

impl Session {
    fn request(&self, connection: &mut NodeConnection<'_>) -> Result<Command, Fatal> {
        let none = self.no_permitted_firms.then(Vec::new);
        let permitted = self.permitted_firms.as_deref();
        let permitted = permitted.map(|names| connection.firms(names)).transpose()?;
        let firm = self.firm.as_deref().map(|name| connection.firm(name));
        Ok(Command::DefineSession(DefineSession {
            id: self.id,
            user: self.user.clone(),
            firm: firm.transpose()?,
            permitted_firms: permitted.or(none),
            cancel_on_disconnect: self.cancel_on_disconnect,
            order_entry: self.order_entry.or(self.no_order_entry.then_some(false)),
            self_trade_group: self.self_trade_group,
            self_trade_mode: self.self_trade_mode.map(SelfTradeMode::config),
        }))
    }
}

impl Instrument {
    fn request(&self) -> Command {
        let none = self.no_tick_bands.then(Vec::new);
        Command::DefineInstrument(DefineInstrument {
            id: self.id,
            symbol: self.symbol.clone(),
            tick_size: self.tick_size,
            lot_size: self.lot_size,
            tick_bands: self.tick_bands.clone().or(none),
            allocation: self.allocation.map(|allocation| match allocation {
                Allocation::PriceTime => AllocationConfig::PriceTime,
                Allocation::ProRata => AllocationConfig::ProRata,
                Allocation::TopShare => AllocationConfig::TopShare,
            }),
            allocation_minimum: self.allocation_minimum,
            top_share: self.top_share,
            static_collar: self.static_collar,
            dynamic_collar: self.dynamic_collar,
            collar_action: self.collar_action.map(|action| match action {
                CollarAction::Reject => CollarActionConfig::Reject,
                CollarAction::Auction => CollarActionConfig::Auction,
            }),
            auction_duration_ms: self.auction_duration,
            auction_random_end_ms: self.auction_random_end,
            indication_interval_ms: self.indication_interval,
        })
    }
}

impl Define {
    /// Builds the request. A command without any field to change is refused, because it would change nothing.
    pub fn request(&self, connection: &mut NodeConnection<'_>) -> Result<Command, Fatal> {
        let nothing = |command: &Command| match command {
            Command::DefineSession(define) => {
                let id = define.id;
                *define
                    == DefineSession {
                        id,
                        ..DefineSession::default()
                    }
            }
            Command::DefineInstrument(define) => {
                let id = define.id;
                *define
                    == DefineInstrument {
                        id,
                        ..DefineInstrument::default()
                    }
            }
            _ => false,
        };
        let command = match self {
            Self::Firm { id, code } => Command::DefineFirm(DefineFirm {
                id: *id,
                code: code.clone(),
            }),
            Self::Session(session) => session.request(connection)?,
            Self::Instrument(instrument) => instrument.request(),
        };
        if nothing(&command) {
            let what = "define: say what to define or change";
            return Err(Fatal::new(ExitCode::Usage, what));
        }
        Ok(command)
    }
}
