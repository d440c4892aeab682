//! `lockstep admin issue-key` and `revoke-key`. A key of the trading API is a marked session (decision 0148).
//!
//! **Invariant:** credentials are printed only once the venue has the key and its limit.

use super::connection::{NodeConnection, not_found};
use super::{ClientOptions, print, table};
use crate::config_file::TRADING_PATHS;
use crate::trading_api::{RunningApi, find_config};
use crate::{output, password};
use clap::Args;
use lockstep_admin_api::protocol::{
    Command, CommandResult, DefineSession, FirmDetail, IdOrName, SessionDetail, SessionView, SetLimits, ShowFirm,
    ShowSession,
};
use lockstep_config::definition::{SelfTradeMode, SessionFields};
use lockstep_config::values::api_key;
use lockstep_runtime::fatal::{ExitCode, Fatal};
use lockstep_web::trading::{Config, KeyKind, MasterKey, MasterKeys};
use serde_json::json;
use std::fmt::Display;
use std::path::PathBuf;

/// The self-trade group of a key is this plus its firm's id, far from the groups that operators choose.
const SELF_TRADE_GROUP_BASE: u32 = 1_000_000_000;

#[derive(Args)]
pub struct IssueKey {
    /// The key's name, which is a user name of up to 6 characters. It must be new, or the name of a revoked key
    user: String,
    /// Code or id of the firm whose balances it trades. Required for a new user, and cannot change
    #[arg(long)]
    firm: Option<IdOrName>,
    /// The key can neither enter nor cancel orders
    #[arg(long)]
    read_only: bool,
    /// The trading API's settings [default: trading.toml beside --key-file, else here, else in /etc/lockstep-feed]
    #[arg(long, value_name = "FILE")]
    trading_api: Option<PathBuf>,
    /// One of the trading API's master keys [default: its `key_file`]
    #[arg(long, value_name = "FILE")]
    key_file: Option<PathBuf>,
}

#[derive(Args)]
pub struct RevokeKey {
    /// The key's name
    user: String,
}

impl IssueKey {
    pub fn run(&self, options: &ClientOptions, connection: &mut NodeConnection<'_>) -> Result<(), Fatal> {
        if options.idempotency_key.is_some() {
            return Err(refused("omit --idempotency-key, because each run of issue-key makes other credentials"));
        }
        let config = self.config()?;
        let master = self.master_key(config.as_ref(), options)?;
        let user = self.user.to_ascii_uppercase();
        let existing = match find(&user, connection) {
            Ok(found) => Some(found),
            Err(why) if why.code == ExitCode::CheckFailed => None,
            Err(why) => return Err(why),
        };
        let fields = self.fields(existing.as_ref().map(|it| &it.session), connection)?;

        let passphrase = password::random()?;
        let kind = if self.read_only { KeyKind::ReadOnly } else { KeyKind::Trading };
        let key = master.derive(kind, &user, &passphrase).map_err(|why| refused(format!("user: {why}")))?;
        let hash = api_key::hash(&key.login.password, master.fingerprint()).map_err(password::invalid)?;

        let failed = |mut why: Fatal, is_defined: bool| {
            // A repetition would have another passphrase.
            options.sent_key.set(None);
            if is_defined || why.code == ExitCode::Unconfirmed {
                why.message += &format!(". Run `revoke-key {user}`, and issue the key again");
            }
            why
        };
        let session = DefineSession { firm: self.firm.clone(), fields, ..with_password(&user, &hash) };
        change(Command::DefineSession(session), connection).map_err(|why| failed(why, false))?;
        if existing.is_none_or(|it| it.limits.open_orders_max == 0) {
            let limits = SetLimits {
                session: Some(IdOrName::Name(user.clone())),
                open_orders_max: Some(config.unwrap_or_default().open_orders_max),
                ..SetLimits::default()
            };
            change(Command::SetLimits(limits), connection).map_err(|why| failed(why, true))?;
        }
        let secret = key.secret();
        print(options, &json!({"key": user, "secret": secret, "passphrase": passphrase}), || {
            format!("shown only once:\n  key         {user}\n  secret      {secret}\n  passphrase  {passphrase}\n")
        })
    }

    fn config(&self) -> Result<Option<Config>, Fatal> {
        let Some(path) = self.trading_api.clone().or_else(|| find_config(self.key_file.as_deref())) else {
            return Ok(None);
        };
        Config::load(&path).map(Some).map_err(|why| refused(format!("{}: {why}", path.display())))
    }

    /// Loads the master key, and checks that both the running API and its configuration have it. One of the two checks
    /// may be impossible, but not both.
    fn master_key(&self, config: Option<&Config>, options: &ClientOptions) -> Result<MasterKey, Fatal> {
        let no_config = || {
            refused(format!(
                "cannot tell which master keys the trading API has: neither of {TRADING_PATHS:?} is readable; name its \
                 file with --trading-api"
            ))
        };
        let path = match (&self.key_file, config) {
            (Some(path), _) => path,
            (None, Some(config)) => &config.key_file,
            (None, None) => return Err(no_config()),
        };
        let master = MasterKey::load(path).map_err(refused)?;
        let fingerprint = hex::encode(master.fingerprint());
        if let Some(config) = config
            && !MasterKeys::load(config.key_files()).map_err(refused)?.fingerprints().contains(&fingerprint)
        {
            return Err(refused(format!(
                "the trading API does not have the master key {path:?} ({fingerprint}): use its key_file {:?}",
                config.key_file
            )));
        }
        match RunningApi::query(config) {
            Some(api) if !api.master_keys.contains(&fingerprint) => {
                return Err(refused(format!(
                    "the running trading API (metrics at {}) does not have the master key {path:?} ({fingerprint}): use \
                     its own, or run `lockstep feed upgrade` if the file is new or the API is of release 0.3.0",
                    api.address
                )));
            }
            None if config.is_none() => return Err(no_config()),
            None if !options.json => output::print_error(format_args!(
                "lockstep: no trading API responds at `metrics_listen`, so only its files were checked for the master key"
            )),
            _ => {}
        }
        Ok(master)
    }

    /// The settings of the key's session. An existing one keeps the self-trade prevention that it has.
    fn fields(
        &self,
        existing: Option<&SessionView>,
        connection: &mut NodeConnection<'_>,
    ) -> Result<SessionFields, Fatal> {
        let firm = match (self.firm.clone(), existing) {
            (Some(firm), _) => {
                connection.view::<FirmDetail>(Command::ShowFirm(ShowFirm { firm })).map_err(not_found)?.firm.id
            }
            (None, Some(session)) => session.firm,
            (None, None) => return Err(refused("a new key needs --firm")),
        };
        if let Some(session) = existing {
            self.check_reuse(session, firm)?;
        }
        let keeps_group = existing.is_some_and(|session| session.self_trade_group != 0);
        let keeps_mode = existing.is_some_and(|session| session.self_trade_mode != "none");
        Ok(SessionFields {
            // Orders must outlast a crash or an upgrade of the API.
            cancel_on_disconnect: Some(false),
            order_entry: Some(!self.read_only),
            broker: None,
            self_trade_group: if keeps_group { None } else { Some(SELF_TRADE_GROUP_BASE + firm) },
            self_trade_mode: if keeps_mode { None } else { Some(SelfTradeMode::Decrement) },
            drop_copy: None,
        })
    }

    fn check_reuse(&self, session: &SessionView, firm: u32) -> Result<(), Fatal> {
        let SessionView { user, firm_code, open_orders, .. } = session;
        check_order_entry(session)?;
        let why = if session.firm != firm {
            format!("{user} belongs to the firm {firm_code}, whose trades the key would see: choose another name")
        } else if session.has_password {
            format!("{user} has a key or a password; to replace it, run `revoke-key {user}` first")
        } else if self.read_only && *open_orders != 0 {
            // The venue lets every session cancel its own orders, so a read-only one must have none.
            format!(
                "a read-only key must have no open orders, and {user} has {open_orders}: run `mass-cancel --session {user}`"
            )
        } else {
            return Ok(());
        };
        Err(refused(why))
    }
}

impl RevokeKey {
    pub fn run(&self, options: &ClientOptions, connection: &mut NodeConnection<'_>) -> Result<(), Fatal> {
        let session = find(&self.user, connection).map_err(not_found)?.session;
        check_order_entry(&session)?;
        let user = session.user;
        let mut set_password = |text| change(Command::DefineSession(with_password(&user, text)), connection);
        let result = match set_password(api_key::REVOKED) {
            // A leader of release 0.3.0 takes the word for a malformed hash. A revocation cannot wait for its upgrade.
            Err(why) if why.code == ExitCode::Usage => {
                let result = set_password("none")?;
                output::print_error(format_args!(
                    "lockstep: the leader runs release 0.3.0, so `apply` can give {user} a password again: repeat this \
                     command after the upgrade"
                ));
                result
            }
            result => result?,
        };
        print(options, &result, || {
            format!(
                "the key {user} is revoked; its open orders stay until `lockstep admin mass-cancel --session {user}`\n"
            )
        })
    }
}

fn refused(why: impl Display) -> Fatal {
    Fatal::new(ExitCode::Usage, format!("admin: {why}; nothing was done"))
}

fn check_order_entry(session: &SessionView) -> Result<(), Fatal> {
    if session.drop_copy.is_some() {
        return Err(refused(format!("{} is a drop copy session, which cannot be an API key", session.user)));
    }
    Ok(())
}

fn find(user: &str, connection: &mut NodeConnection<'_>) -> Result<SessionDetail, Fatal> {
    connection.view(Command::ShowSession(ShowSession { session: IdOrName::Name(user.to_owned()) }))
}

fn with_password(user: &str, hash: &str) -> DefineSession {
    DefineSession {
        user: Some(user.to_owned()),
        password_argon2id: Some(hash.to_owned().into()),
        ..DefineSession::default()
    }
}

fn change(command: Command, connection: &mut NodeConnection<'_>) -> Result<CommandResult, Fatal> {
    let result = connection.view(command)?;
    table::verdict(&result).map(|()| result)
}
