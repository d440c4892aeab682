//! Session and market events as small `Copy` values, because the threads that report them are on
//! the order path and must not format or allocate.

use super::line::{Level, Line};
use crate::notation::{Decimal, feature_value};
use lockstep_core::Feature;
use lockstep_record::codes::trading_state;
use lockstep_record::event::{Control, FeatureChange, LoginRejectReason};
use lockstep_record::ouch::cross;
use lockstep_record::{InstrumentId, Locate};
use std::collections::HashMap;
use std::net::SocketAddr;
use std::time::SystemTime;

/// Why a login was refused.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LoginRefusal {
    UnknownUser,
    WrongPassword,
    TooMany,
    Revoked,
    KeysFull,
    NotRetained,
    /// The state machine refused it.
    Session(LoginRejectReason),
}

impl LoginRefusal {
    fn text(self) -> &'static str {
        match self {
            Self::UnknownUser => "no such user",
            Self::WrongPassword => "wrong password",
            Self::TooMany => "rate limited after too many logins or failures",
            Self::Revoked => "the API key is revoked",
            Self::KeysFull => "network.connections_max of this node or its gateway leaves no connection for API keys",
            Self::NotRetained => "the requested sequence number is older than the retained streams",
            Self::Session(LoginRejectReason::NotAuthorized) => "the session is not defined",
            Self::Session(_) => "the requested session or sequence number is not available, or no day is open",
        }
    }
}

/// Why a connection ended. The order is that of [`DISCONNECT_CAUSES`](crate::counters::DISCONNECT_CAUSES).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DisconnectCause {
    ClientClosed,
    LoggedOut,
    /// The same session has logged in again.
    Superseded,
    Operator,
    Silent,
    TooSlow,
    Violation,
    NetworkError,
    /// This node is no longer the leader.
    TermEnded,
    /// The link to its gateway has ended. The gateway may resume it.
    LinkLost,
}

impl DisconnectCause {
    fn text(self) -> &'static str {
        match self {
            Self::ClientClosed => "the client closed the connection",
            Self::LoggedOut => "logged out",
            Self::Superseded => "the session logged in again",
            Self::Operator => "an operator disconnected the session, or changed its user or firm",
            Self::TooSlow => "its next message is older than the retained streams",
            Self::Silent => "timeout",
            Self::Violation => "protocol violation",
            Self::NetworkError => "network error",
            Self::TermEnded => "this node is no longer the leader",
            Self::LinkLost => "the link to its gateway has ended, and may be resumed",
        }
    }
}

/// A session or market event. `suppressed` is the number of similar events that the rate limit dropped
/// before it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LogEvent {
    LoggedIn {
        user: [u8; 6],
        session: u32,
        address: SocketAddr,
        first_number: u64,
        /// The trading session whose stream is read, if it is an earlier one.
        earlier: Option<[u8; 10]>,
        suppressed: u32,
    },
    LoginRefused {
        user: [u8; 6],
        address: SocketAddr,
        why: LoginRefusal,
        suppressed: u32,
    },
    Disconnected {
        session: u32,
        address: SocketAddr,
        why: DisconnectCause,
        suppressed: u32,
    },
    /// A connection was closed before it had logged in.
    ClosedBeforeLogin {
        address: SocketAddr,
        why: DisconnectCause,
        suppressed: u32,
    },
    /// An event of a gateway's client.
    GatewayClient {
        what: &'static str,
        is_warning: bool,
        /// Spaces before the login.
        user: [u8; 6],
        address: SocketAddr,
        why: Option<&'static str>,
        suppressed: u32,
    },
    /// Days, trading states and auctions. Other controls are not logged.
    Market(Control),
}

/// Names for the ids in events.
#[derive(Debug, Default)]
pub struct Names {
    symbols: HashMap<u32, String>,
    /// The id at each locate. It keeps `symbols` from growing with every listing.
    holders: HashMap<Locate, u32>,
    /// User names, as the sessions last logged in.
    users: HashMap<u32, String>,
}

impl Names {
    pub fn name_instruments(&mut self, instruments: &[(InstrumentId, Locate, [u8; 8])]) {
        for (id, locate, symbol) in instruments {
            if let Some(before) = self.holders.insert(*locate, id.0) {
                self.symbols.remove(&before);
            }
            self.symbols.insert(id.0, text(symbol));
        }
    }

    fn user(&self, session: u32) -> &str {
        self.users.get(&session).map_or("?", String::as_str)
    }

    fn symbol(&self, instrument: u32) -> String {
        let symbol = self.symbols.get(&instrument).cloned();
        symbol.unwrap_or_else(|| format!("#{instrument}"))
    }
}

fn text(padded: &[u8]) -> String {
    String::from_utf8_lossy(padded).trim_end().to_owned()
}

impl LogEvent {
    /// The log line for an event; `None` if it is not logged.
    pub fn line(&self, time: SystemTime, names: &mut Names) -> Option<Line> {
        let info = |event| Line::new(time, Level::INFO, event);
        let warning = |event| Line::new(time, Level::WARN, event);
        let (line, suppressed) = match *self {
            Self::LoggedIn { user, session, address, first_number, earlier, suppressed } => {
                names.users.insert(session, text(&user));
                let line = match earlier {
                    None => info("logged in"),
                    Some(day) => {
                        info("logged in to read an earlier day").with("trading_session", text(&day).trim_start())
                    }
                };
                let line = line.with("user", names.user(session));
                let line = line.with("session", u64::from(session));
                let line = line.with("address", &*address.to_string());
                (line.with("from_number", first_number), suppressed)
            }
            Self::LoginRefused { user, address, why, suppressed } => {
                let line = warning("login refused").with("user", &*text(&user));
                let line = line.with("address", &*address.to_string());
                (line.with("reason", why.text()), suppressed)
            }
            Self::Disconnected { session, address, why, suppressed } => {
                let line = info("disconnected").with("user", names.user(session));
                let line = line.with("session", u64::from(session));
                let line = line.with("address", &*address.to_string());
                (line.with("reason", why.text()), suppressed)
            }
            Self::ClosedBeforeLogin { address, why, suppressed } => {
                let line = warning("connection closed before a login");
                let line = line.with("address", &*address.to_string());
                (line.with("reason", why.text()), suppressed)
            }
            Self::GatewayClient { what, is_warning, user, address, why, suppressed } => {
                let mut line = if is_warning { warning(what) } else { info(what) };
                if user != [b' '; 6] {
                    line = line.with("user", &*text(&user));
                }
                line = line.with("address", &*address.to_string());
                if let Some(why) = why {
                    line = line.with("reason", why);
                }
                (line, suppressed)
            }
            Self::Market(control) => (market(&control, time, names)?, 0),
        };
        Some(match suppressed {
            0 => line,
            count => line.with("suppressed", u64::from(count)),
        })
    }
}

fn market(control: &Control, time: SystemTime, names: &Names) -> Option<Line> {
    let info = |event| Line::new(time, Level::INFO, event);
    Some(match *control {
        Control::DayOpened { date, session_name, .. } => {
            let line = info("day opened").with("date", u64::from(date));
            line.with("trading_session", text(&session_name).trim_start())
        }
        Control::DayRolled { date, session_name, .. } => {
            let line = info("day rolled").with("date", u64::from(date));
            line.with("trading_session", text(&session_name).trim_start())
        }
        Control::DayClosed { session_name } => {
            info("day closed").with("trading_session", text(&session_name).trim_start())
        }
        Control::CancelOnly { until } if until.0 == 0 => info("cancel-only window ended"),
        Control::CancelOnly { until } => {
            info("cancel-only window").with("until", &*crate::notation::utc::Utc(until.0).to_string())
        }
        Control::InstrumentState { instrument, state } => {
            let line = info("trading state").with("symbol", &*names.symbol(instrument.0));
            line.with("state", state_name(state))
        }
        Control::InstrumentExpired { instrument } => {
            info("contract expired").with("symbol", &*names.symbol(instrument.0))
        }
        Control::InstrumentSettled { instrument, .. } => {
            info("instrument settled").with("symbol", &*names.symbol(instrument.0))
        }
        Control::Uncrossed { instrument, price, quantity, cross_type, scale } => {
            let line = info("auction traded").with("symbol", &*names.symbol(instrument.0));
            let price = Decimal::price(price.0, scale).short();
            let quantity = Decimal::quantity(quantity, scale).trimmed();
            let line = line.with("price", &*price.to_string());
            let line = line.with("quantity", &*quantity.to_string());
            line.with("auction", cross_name(cross_type))
        }
        Control::FeatureChanged { feature, instrument, before, after, at: _, why, refusal } => {
            let feature = Feature::of_number(feature)?;
            let line = match why {
                FeatureChange::Activated => info("feature activated"),
                FeatureChange::Reverted => info("feature reverted"),
                FeatureChange::Planned => info("feature will change"),
                FeatureChange::Dropped if refusal.is_some() => Line::new(time, Level::WARN, "feature will not change"),
                FeatureChange::Dropped => info("feature will not change"),
                FeatureChange::Finalised => info("feature is final"),
                FeatureChange::Retired => info("feature's value ended with its instrument"),
                FeatureChange::Warned => Line::new(time, Level::WARN, "feature's guard exceeded; the value stays"),
                FeatureChange::Guarded => Line::new(time, Level::WARN, "feature reverted by its guard"),
            };
            let line = line.with("feature", feature.name);
            let line = match instrument.0 {
                0 => line,
                id => line.with("symbol", &*names.symbol(id)),
            };
            let line = line.with("before", &*feature_value(feature, before));
            let line = line.with("after", &*feature_value(feature, after));
            let line = match why {
                FeatureChange::Guarded if instrument.0 == 0 && feature.per_instrument => {
                    line.with("note", "per-instrument overrides stay in force: see `lockstep feature show`")
                }
                _ => line,
            };
            match refusal {
                Some(why) => line.with("reason", why.text()),
                None => line,
            }
        }
        _ => return None,
    })
}

fn state_name(letter: u8) -> &'static str {
    match letter {
        trading_state::CLOSED => "closed",
        trading_state::PRE_OPEN => "pre-open",
        trading_state::OPENING_AUCTION => "opening-auction",
        trading_state::TRADING => "trading",
        trading_state::HALTED => "halted",
        trading_state::VOLATILITY_AUCTION => "volatility-auction",
        trading_state::CLOSING_AUCTION => "closing-auction",
        _ => "unknown",
    }
}

fn cross_name(letter: u8) -> &'static str {
    match letter {
        cross::OPENING => "opening",
        cross::CLOSING => "closing",
        _ => "halt-or-volatility",
    }
}
