//! Commands about clients as requests: order entry, cancels, broken trades, limits, protections.

use super::connection::NodeConnection;
use super::values;
use clap::{Args, Subcommand};
use lockstep_api::admin::protocol::{
    BreakTrade, CancelOrder, Command, DisconnectSession, Entry, MassCancel, ResetProtection,
    RetireInstrument, Scope, SetEntry, SetGrace, SetLimits, SetPosition, SetProtection,
    SetProtocolLevel, SetThrottle,
};
use lockstep_runtime::fatal::{ExitCode, Fatal};

/// Selects one session, one firm, or the venue.
#[derive(Args)]
#[group(required = true, multiple = false)]
pub struct Whose {
    /// User or session id
    #[arg(long)]
    session: Option<String>,
    /// Firm's code or id
    #[arg(long)]
    firm: Option<String>,
    /// The whole venue
    #[arg(long)]
    venue: bool,
}

impl Whose {
    fn scope(&self, connection: &mut NodeConnection<'_>) -> Result<Scope, Fatal> {
        Ok(match (&self.session, &self.firm) {
            (Some(name), _) => Scope::Session(connection.session(name)?),
            (None, Some(name)) => Scope::Firm(connection.firm(name)?),
            (None, None) => Scope::Venue,
        })
    }
}

#[derive(Subcommand)]
pub enum Supervision {
    /// Disable order entry; live orders stay
    Disable(Whose),
    /// Disable order entry and cancel all live orders
    Kill(Whose),
    /// Enable order entry again
    Enable(Whose),
    /// Close a session's connection; cancel-on-disconnect applies, and the user may log in again
    Disconnect {
        /// User or session id
        #[arg(long)]
        session: String,
    },
    /// Cancel all live orders that match every option
    MassCancel {
        /// User or session id
        #[arg(long)]
        session: Option<String>,
        /// Firm's code or id
        #[arg(long)]
        firm: Option<String>,
        #[arg(long)]
        symbol: Option<String>,
        /// B, S, T or E
        #[arg(long)]
        side: Option<char>,
        #[arg(long)]
        group_id: Option<u16>,
        /// Select every order of the venue
        #[arg(long)]
        all: bool,
    },
    /// Cancel the open shares of one order
    CancelOrder {
        /// User or session id
        session: String,
        user_ref: u32,
        #[arg(long, default_value_t = 0)]
        user_ref_index: u8,
        /// Cancel only if this is its order reference
        #[arg(long, default_value_t = 0)]
        reference: u64,
    },
    /// Break a trade of the day; both sides are told
    BreakTrade {
        match_number: u64,
        /// E erroneous, C consent, S supervisory, X external
        #[arg(long, default_value_t = 'S')]
        reason: char,
    },
    /// Set limits of a session or a firm, 0 = none; what you leave out stays
    SetLimits(Limits),
    /// Limit a session's requests in a time window; 0 messages: no limit
    SetThrottle {
        /// User or session id
        session: String,
        messages_max: u32,
        #[arg(long, value_name = "DURATION", value_parser = values::duration, default_value = "1s")]
        window: u64,
    },
    /// Set the market-maker protection of a session or one of its groups; without limits: remove it
    SetProtection {
        /// User or session id
        session: String,
        #[arg(long)]
        group_id: Option<u16>,
        #[arg(long, value_name = "DURATION", value_parser = values::duration, default_value = "1s")]
        window: u64,
        #[arg(long, default_value_t = 0)]
        executions_max: u32,
        #[arg(long, default_value_t = 0)]
        quantity_max: u64,
    },
    /// Reset a tripped protection, so that new orders are accepted again
    ResetProtection {
        /// User or session id
        session: String,
        #[arg(long)]
        group_id: Option<u16>,
    },
    /// Set a firm's net position, without today's trades
    #[command(allow_negative_numbers = true)]
    SetPosition {
        /// Code or id
        firm: String,
        symbol: String,
        position: i64,
    },
    /// Remove an instrument from trading
    Retire { symbol: String },
    /// Set how long a session may stay away after a change of leader or the start of a day before its orders are cancelled
    SetGrace {
        /// As 30s; 0s: until the next day opens
        #[arg(value_parser = values::duration)]
        duration: u64,
    },
    /// Set which fields a session is sent; needs the feature `attribution`
    SetProtocolLevel {
        /// User or session id
        session: String,
        /// 0, or 1: it is told with which firm its orders trade
        level: u8,
    },
}

#[derive(Args)]
pub struct Limits {
    #[command(flatten)]
    whose: Whose,
    #[arg(long)]
    order_quantity_max: Option<u32>,
    /// Price times shares, as 250000.00
    #[arg(long, value_name = "AMOUNT", value_parser = values::price)]
    order_notional_max: Option<u64>,
    #[arg(long)]
    open_orders_max: Option<u32>,
    /// Highest price times quantity of all live orders together
    #[arg(long, value_name = "AMOUNT", value_parser = values::price)]
    open_notional_max: Option<u64>,
    /// In shares; only for a firm
    #[arg(long)]
    long_max: Option<u64>,
    #[arg(long)]
    short_max: Option<u64>,
    #[arg(long)]
    gross_max: Option<u64>,
}

fn entry(
    whose: &Whose,
    entry: Entry,
    connection: &mut NodeConnection<'_>,
) -> Result<Command, Fatal> {
    let scope = whose.scope(connection)?;
    Ok(Command::SetEntry(SetEntry { scope, entry }))
}

impl Limits {
    fn request(&self, connection: &mut NodeConnection<'_>) -> Result<Command, Fatal> {
        Ok(Command::SetLimits(SetLimits {
            scope: self.whose.scope(connection)?,
            order_quantity_max: self.order_quantity_max,
            order_notional_max: self.order_notional_max,
            open_orders_max: self.open_orders_max,
            open_notional_max: self.open_notional_max,
            long_max: self.long_max,
            short_max: self.short_max,
            gross_max: self.gross_max,
        }))
    }
}

impl Supervision {
    pub fn request(&self, connection: &mut NodeConnection<'_>) -> Result<Command, Fatal> {
        Ok(match self {
            Self::Disable(whose) => entry(whose, Entry::Disabled, connection)?,
            Self::Kill(whose) => entry(whose, Entry::Killed, connection)?,
            Self::Enable(whose) => entry(whose, Entry::Enabled, connection)?,
            Self::Disconnect { session } => Command::DisconnectSession(DisconnectSession {
                id: connection.session(session)?,
            }),
            Self::MassCancel {
                session: None,
                firm: None,
                symbol: None,
                side: None,
                group_id: None,
                all: false,
            } => {
                let what = "mass-cancel: choose what to cancel, or say --all";
                return Err(Fatal::new(ExitCode::Usage, what));
            }
            Self::MassCancel {
                session,
                firm,
                symbol,
                side,
                group_id,
                all,
            } => Command::MassCancel(MassCancel {
                session: session
                    .as_deref()
                    .map(|name| connection.session(name))
                    .transpose()?,
                firm: firm
                    .as_deref()
                    .map(|name| connection.firm(name))
                    .transpose()?,
                symbol: symbol.clone(),
                side: *side,
                group_id: *group_id,
                all: *all,
            }),
            Self::CancelOrder {
                session,
                user_ref,
                user_ref_index,
                reference,
            } => Command::CancelOrder(CancelOrder {
                session: connection.session(session)?,
                user_ref: *user_ref,
                user_ref_index: *user_ref_index,
                reference: *reference,
            }),
            Self::BreakTrade {
                match_number,
                reason,
            } => Command::BreakTrade(BreakTrade {
                match_number: *match_number,
                reason: *reason,
            }),
            Self::SetLimits(limits) => limits.request(connection)?,
            _ => return self.protection(connection),
        })
    }

    fn protection(&self, connection: &mut NodeConnection<'_>) -> Result<Command, Fatal> {
        Ok(match self {
            Self::SetThrottle {
                session,
                messages_max,
                window,
            } => Command::SetThrottle(SetThrottle {
                session: connection.session(session)?,
                messages_max: *messages_max,
                window_ns: *window,
            }),
            Self::SetProtection {
                session,
                group_id,
                window,
                executions_max,
                quantity_max,
            } => Command::SetProtection(SetProtection {
                session: connection.session(session)?,
                group_id: *group_id,
                window_ns: *window,
                executions_max: *executions_max,
                quantity_max: *quantity_max,
            }),
            Self::ResetProtection { session, group_id } => {
                Command::ResetProtection(ResetProtection {
                    session: connection.session(session)?,
                    group_id: *group_id,
                })
            }
            Self::SetPosition {
                firm,
                symbol,
                position,
            } => Command::SetPosition(SetPosition {
                firm: connection.firm(firm)?,
                symbol: symbol.clone(),
                position: *position,
            }),
            Self::Retire { symbol } => Command::RetireInstrument(RetireInstrument {
                symbol: symbol.clone(),
            }),
            Self::SetGrace { duration } => Command::SetGrace(SetGrace {
                grace_ns: *duration,
            }),
            Self::SetProtocolLevel { session, level } => {
                Command::SetProtocolLevel(SetProtocolLevel {
                    session: connection.session(session)?,
                    level: *level,
                })
            }
            _ => unreachable!("the caller has the others"),
        })
    }
}
