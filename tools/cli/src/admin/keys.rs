//! `lockstep admin issue-key` and `revoke-key`. A key of the trading API is a session and its password.

use super::connection::{NodeConnection, not_found};
use super::{ClientOptions, print, table};
use crate::config_file::{TRADING_KEY_PATHS, first_existing};
use crate::password;
use clap::Args;
use lockstep_api::admin::protocol::{
    AdminCommand, Command, CommandResult, DefineSession, IdOrName, SessionDetail, ShowSession,
};
use lockstep_runtime::fatal::{ExitCode, Fatal};
use lockstep_web::trading::MasterKey;
use lockstep_wire::soup::Login;
use serde_json::json;
use std::path::PathBuf;

#[derive(Args)]
pub struct IssueKey {
    /// The key's name, a user of up to 6 characters: a new one, or one whose key has been revoked
    user: String,
    /// Code or id of the firm whose balances it trades. Required for a new user
    #[arg(long)]
    firm: Option<IdOrName>,
    /// The `key_file` of the trading API [default: ./trading.key, else /etc/lockstep-feed/trading.key]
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
        let refused = |why: String| Fatal::new(ExitCode::Usage, format!("admin: {why}; nothing was done"));
        let key_file = self.key_file.clone().or_else(|| first_existing(&TRADING_KEY_PATHS).ok());
        let missing =
            || refused(format!("neither of {TRADING_KEY_PATHS:?} is readable: name the master key with --key-file"));
        let master = MasterKey::load(&key_file.ok_or_else(missing)?).map_err(|why| refused(why.to_string()))?;
        let (passphrase, hash) = password::generate()?;
        let login = Login::new(&self.user, &passphrase, 0).map_err(|why| refused(format!("user: {why}")))?;
        let user = self.user.to_ascii_uppercase();
        match find(&user, connection) {
            Ok(found) if found.session.has_password => {
                return Err(refused(format!(
                    "{user} has a key or a password; to replace it, run `revoke-key {user}` first"
                )));
            }
            // The node reports whatever keeps it from defining a user that it does not have.
            Err(why) if why.code != ExitCode::CheckFailed => return Err(why),
            _ => {}
        }
        let mut session = DefineSession { firm: self.firm.clone(), ..with_password(&user, hash) };
        // Orders must outlast a crash or an upgrade of the API.
        session.fields.cancel_on_disconnect = Some(false);
        define(session, connection).map_err(|mut why| {
            // A repetition would have another passphrase.
            options.sent_key.set(None);
            if why.code == ExitCode::Unconfirmed {
                why.message += &format!(". Run `revoke-key {user}`, and issue the key again");
            }
            why
        })?;
        let secret = master.secret(&login);
        let key = json!({"key": user, "secret": secret, "passphrase": passphrase});
        print(options, &key, || {
            format!("shown only once:\n  key         {user}\n  secret      {secret}\n  passphrase  {passphrase}\n")
        })
    }
}

impl RevokeKey {
    pub fn run(&self, options: &ClientOptions, connection: &mut NodeConnection<'_>) -> Result<(), Fatal> {
        let user = find(&self.user, connection).map_err(not_found)?.session.user;
        let result = define(with_password(&user, "none".to_owned()), connection)?;
        print(options, &result, || {
            format!(
                "the key {user} is revoked; its open orders stay until `lockstep admin mass-cancel --session {user}`\n\
                 if a definition file has a password for {user}, remove it there, or `apply` restores it\n"
            )
        })
    }
}

fn find(user: &str, connection: &mut NodeConnection<'_>) -> Result<SessionDetail, Fatal> {
    connection.view(Command::ShowSession(ShowSession { session: IdOrName::Name(user.to_owned()) }))
}

fn with_password(user: &str, hash: String) -> DefineSession {
    DefineSession { user: Some(user.to_owned()), password_argon2id: Some(hash.into()), ..DefineSession::default() }
}

fn define(session: DefineSession, connection: &mut NodeConnection<'_>) -> Result<CommandResult, Fatal> {
    let result = connection.view(AdminCommand::DefineSession(session).into())?;
    table::verdict(&result).map(|()| result)
}
