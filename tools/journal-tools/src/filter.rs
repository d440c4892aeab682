//! Record filters of `journal inspect`.

use crate::print::fields::{self, trimmed};
use crate::print::output::Failure;
use clap::Args;
use lockstep_feed::order_tracker::OrderKey;
use lockstep_journal::BatchHeader;
use lockstep_record::command::{
    CancelOrder, DefineInstrument, DefineSession, EnterOrder, MassCancel, ModifyOrder, OperatorCancel, ReplaceOrder,
};
use lockstep_record::{Kind, PartTag, Record};
use lockstep_runtime::fatal::ExitCode;
use lockstep_runtime::notation::utc::{self, Utc};
use lockstep_wire::soup::{CredentialError, User};
use std::collections::{HashMap, HashSet};

/// Maximum number of orders that `--symbol` can track. Beyond it the command fails.
pub const ORDERS_FOLLOWED_MAX: usize = 1 << 24;

#[derive(Args, Default)]
pub struct FilterArguments {
    /// First sequence number
    #[arg(long, value_name = "SEQ")]
    from: Option<u64>,
    /// Last sequence number
    #[arg(long, value_name = "SEQ")]
    until: Option<u64>,
    /// Only records of this session (0: operator and system)
    #[arg(long, value_name = "USER|ID", value_parser = parse_session)]
    session: Option<SessionName>,
    /// Only records of this kind, by name (enter_order) or number; can be repeated
    #[arg(long, value_name = "KIND", value_parser = parse_kind)]
    kind: Vec<Kind>,
    /// Only records about this instrument: orders, later requests about them, definitions and operator commands
    #[arg(long, value_parser = parse_symbol)]
    symbol: Option<[u8; 8]>,
    /// Only requests about this order and its replacements: session and UserRefNum (3:17, ALFA01:17), or the same with
    /// UserRefIdx (3:1:17)
    #[arg(long, value_name = "ORDER", value_parser = parse_order)]
    order: Option<(SessionName, OrderKey)>,
    /// Earliest time: 2026-01-02T09:30:00.5Z, 2026-01-02T10:30+01:00, or ns since the Unix epoch
    #[arg(long, value_name = "TIME", value_parser = utc::parse)]
    from_time: Option<Utc>,
    /// Latest time
    #[arg(long, value_name = "TIME", value_parser = utc::parse)]
    until_time: Option<Utc>,
}

/// Why the argument of a filter is invalid.
#[derive(Debug, thiserror::Error)]
enum FilterError {
    #[error("unknown record kind `{0}`; expected one of {names}", names = kind_names().join(", "))]
    Kind(String),
    #[error("neither a session id nor a user: {0}")]
    Session(CredentialError),
    #[error("invalid order `{0}`: expected SESSION:NUMBER or SESSION:USER-REF-IDX:NUMBER")]
    Order(String),
    #[error("invalid symbol `{0}`: expected 1 to 8 ASCII characters")]
    Symbol(String),
}

fn kind_names() -> Vec<&'static str> {
    (0..=u16::MAX).filter_map(|number| Kind(number).name()).collect()
}

fn parse_kind(text: &str) -> Result<Kind, FilterError> {
    if let Ok(number) = text.parse() {
        return Ok(Kind(number));
    }
    let mut kinds = (0..=u16::MAX).map(Kind);
    kinds.find(|kind| kind.name() == Some(text)).ok_or_else(|| FilterError::Kind(text.to_owned()))
}

#[derive(Clone, Copy)]
enum SessionName {
    Id(u32),
    /// The session that has this user at the time of a record.
    User([u8; 6]),
}

fn parse_session(text: &str) -> Result<SessionName, FilterError> {
    if let Ok(id) = text.parse() {
        return Ok(SessionName::Id(id));
    }
    let user = User::new(text).map_err(FilterError::Session)?;
    Ok(SessionName::User(*user.padded()))
}

/// The session in the returned key is a placeholder.
fn parse_order(text: &str) -> Result<(SessionName, OrderKey), FilterError> {
    let wrong = || FilterError::Order(text.to_owned());
    let (session, rest) = text.split_once(':').ok_or_else(wrong)?;
    let key = OrderKey::parse(&format!("0:{rest}")).ok_or_else(wrong)?;
    Ok((parse_session(session)?, key))
}

fn parse_symbol(text: &str) -> Result<[u8; 8], FilterError> {
    let mut symbol = [b' '; 8];
    let bytes = text.as_bytes();
    if bytes.is_empty() || bytes.len() > symbol.len() || !text.is_ascii() {
        return Err(FilterError::Symbol(text.to_owned()));
    }
    symbol[..bytes.len()].copy_from_slice(bytes);
    Ok(symbol)
}

impl FilterArguments {
    /// The users that `--session` and `--order` name.
    fn users(&self) -> impl Iterator<Item = [u8; 6]> {
        let names = [self.session, self.order.map(|(session, _)| session)];
        names.into_iter().filter_map(|name| match name? {
            SessionName::Id(_) => None,
            SessionName::User(user) => Some(user),
        })
    }

    /// Returns whether the filter depends on earlier records: those that define an instrument, an order or a user.
    fn needs_history(&self) -> bool {
        self.symbol.is_some() || self.order.is_some() || self.users().next().is_some()
    }

    /// Returns whether neither this batch nor a later one can have selected records.
    pub fn is_past(&self, header: &BatchHeader) -> bool {
        self.until.is_some_and(|to| header.first_sequence > to)
            || self.until_time.is_some_and(|to| header.timestamp > to.0)
    }

    /// Returns whether all selected records are in this batch, the first of a segment, or later. `None` if the
    /// beginning of the log must be read.
    pub fn may_begin_at(&self, header: &BatchHeader) -> Option<bool> {
        if self.needs_history() || (self.from.is_none() && self.from_time.is_none()) {
            return None;
        }
        let sequence = self.from.is_some_and(|from| header.first_sequence <= from);
        let time = self.from_time.is_some_and(|from| header.timestamp <= from.0);
        Some(sequence || time)
    }

    /// Returns whether no record before this sequence is needed.
    pub fn begins_at(&self, sequence: u64) -> bool {
        !self.needs_history() && self.from.is_some_and(|from| from >= sequence)
    }

    /// Returns whether any record may be left out.
    pub fn is_set(&self) -> bool {
        let Self { from, until, session, kind, symbol, order, from_time, until_time } = self;
        from.is_some()
            || until.is_some()
            || session.is_some()
            || !kind.is_empty()
            || symbol.is_some()
            || order.is_some()
            || from_time.is_some()
            || until_time.is_some()
    }
}

/// The arguments, and the state needed to track an instrument, order or user.
#[derive(Default)]
pub struct Filter<'a> {
    arguments: Option<&'a FilterArguments>,
    orders: HashSet<OrderKey>,
    /// All keys of the selected order and its replacements.
    names: HashSet<OrderKey>,
    /// Ids with which the symbol was defined.
    instruments: Vec<u32>,
    /// The current user of each session.
    users: HashMap<u32, [u8; 6]>,
    /// Every user that a session has had.
    users_seen: HashSet<[u8; 6]>,
}

impl<'a> Filter<'a> {
    pub fn new(arguments: &'a FilterArguments) -> Self {
        Self { arguments: Some(arguments), ..Self::default() }
    }

    /// Returns whether this record is selected. Records must come in the order of the log.
    pub fn wants(&mut self, header: &BatchHeader, sequence: u64, record: &Record<'_>) -> Result<bool, Failure> {
        let Some(wanted) = self.arguments else {
            return Ok(true);
        };
        if let Some(defined) = record.body::<DefineSession>() {
            self.users.insert(defined.session.to_native(), defined.user);
            self.users_seen.insert(defined.user);
        }
        // This check comes first, because it tracks state from every record.
        if let Some(symbol) = wanted.symbol
            && !self.is_about(symbol, record)?
        {
            return Ok(false);
        }
        let session = record.header().source.session.0;
        if let Some((name, key)) = wanted.order
            && !(self.is_named(session, name) && self.is_of(OrderKey { session, ..key }, record))
        {
            return Ok(false);
        }
        let kind = record.header().kind;
        let time = Utc(header.timestamp);
        Ok(wanted.from.is_none_or(|from| sequence >= from)
            && wanted.until.is_none_or(|to| sequence <= to)
            && wanted.session.is_none_or(|name| self.is_named(session, name))
            && (wanted.kind.is_empty() || wanted.kind.contains(&kind))
            && wanted.from_time.is_none_or(|from| time >= from)
            && wanted.until_time.is_none_or(|to| time <= to))
    }

    /// Fails if a named user was not defined in any record so far. An empty result would hide a typing error.
    pub fn require_known_users(&self) -> Result<(), Failure> {
        let mut named = self.arguments.into_iter().flat_map(FilterArguments::users);
        let Some(user) = named.find(|user| !self.users_seen.contains(user)) else {
            return Ok(());
        };
        let message = format!(
            "no record that was read defines the user `{}`: check the name, or specify the session id",
            trimmed(&user)
        );
        Err(Failure::new(ExitCode::CheckFailed, message))
    }

    fn is_named(&self, session: u32, name: SessionName) -> bool {
        match name {
            SessionName::Id(id) => id == session,
            SessionName::User(user) => self.users.get(&session) == Some(&user),
        }
    }

    /// Returns whether a request is about the order or one that replaced it.
    fn is_of(&mut self, order: OrderKey, record: &Record<'_>) -> bool {
        let key = |number: u32| key(record, number);
        if let Some(entered) = record.body::<EnterOrder>() {
            let key = key(entered.user_ref_num.to_native());
            // On a later day the key may belong to another order.
            self.names.remove(&key);
            return key == order;
        }
        let named = |key: OrderKey, names: &HashSet<OrderKey>| key == order || names.contains(&key);
        if let Some(replace) = record.body::<ReplaceOrder>() {
            let ours = named(key(replace.original_user_ref_num.to_native()), &self.names);
            if ours {
                self.names.insert(key(replace.user_ref_num.to_native()));
            }
            return ours;
        }
        let number = if let Some(cancel) = record.body::<CancelOrder>() {
            cancel.user_ref_num.to_native()
        } else if let Some(modify) = record.body::<ModifyOrder>() {
            modify.user_ref_num.to_native()
        } else {
            return false;
        };
        named(key(number), &self.names)
    }

    fn is_about(&mut self, symbol: [u8; 8], record: &Record<'_>) -> Result<bool, Failure> {
        let key = |number: u32| key(record, number);
        if let Some(order) = record.body::<EnterOrder>() {
            let key = key(order.user_ref_num.to_native());
            if order.symbol != symbol {
                self.orders.remove(&key);
                return Ok(false);
            }
            return self.follow(key).map(|()| true);
        }
        if let Some(replace) = record.body::<ReplaceOrder>() {
            if !self.orders.contains(&key(replace.original_user_ref_num.to_native())) {
                return Ok(false);
            }
            return self.follow(key(replace.user_ref_num.to_native())).map(|()| true);
        }
        if let Some(cancel) = record.body::<CancelOrder>() {
            return Ok(self.orders.contains(&key(cancel.user_ref_num.to_native())));
        }
        if let Some(modify) = record.body::<ModifyOrder>() {
            return Ok(self.orders.contains(&key(modify.user_ref_num.to_native())));
        }
        if let Some(mass) = record.body::<MassCancel>() {
            return Ok(mass.symbol == symbol || mass.symbol == [b' '; 8]);
        }
        if let Some(defined) = record.body::<DefineInstrument>() {
            if defined.symbol == symbol {
                self.instruments.push(defined.instrument.to_native());
                self.instruments.dedup();
            }
            return Ok(defined.symbol == symbol);
        }
        if let Some(cancel) = record.body::<OperatorCancel>() {
            return Ok(self.orders.contains(&OrderKey {
                session: cancel.session.to_native(),
                index: cancel.user_ref_idx,
                number: cancel.user_ref_num.to_native(),
            }));
        }
        // A record without an instrument concerns all of them.
        Ok(instrument_of(record).is_some_and(|id| id == 0 || self.instruments.contains(&id)))
    }

    fn follow(&mut self, key: OrderKey) -> Result<(), Failure> {
        if self.orders.len() >= ORDERS_FOLLOWED_MAX && !self.orders.contains(&key) {
            let message =
                format!("--symbol tracks at most {ORDERS_FOLLOWED_MAX} orders: omit it, or select fewer records");
            return Err(Failure::new(ExitCode::Usage, message));
        }
        self.orders.insert(key);
        Ok(())
    }
}

/// The field `instrument` of a record, whatever its kind; 0 = all.
pub fn instrument_of(record: &Record<'_>) -> Option<u32> {
    let fields = fields::body(record)?;
    let (_, id) = fields.iter().find(|(name, _)| *name == "instrument")?;
    id.as_u64()?.try_into().ok()
}

/// The order that a client's record names with `number`.
pub fn key(record: &Record<'_>, number: u32) -> OrderKey {
    let channel = record.parts().find(PartTag::USER_REF_IDX);
    OrderKey {
        session: record.header().source.session.0,
        index: channel.and_then(|part| part.u8()).unwrap_or(0),
        number,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use lockstep_config::definition::record;
    use lockstep_record::command::RevertFeature;

    /// Regression: the kinds were listed by hand, so `--symbol` omitted the feature changes of an instrument.
    #[test]
    fn any_record_with_an_instrument_field_names_its_instrument() {
        let revert = RevertFeature { feature: 1, instrument: 7 };
        let bytes = record(&revert, &[], "operator");
        assert_eq!(instrument_of(&Record::parse(&bytes).unwrap().0), Some(7));
    }
}
