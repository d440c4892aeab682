//! The connection to a node, which is opened when it is first needed. Also translates names to ids.
//!
//! People may name a firm by its code and a session by its user. A name made of digits is always an id and needs no
//! lookup, so that a command in an emergency depends on as little as possible.

use super::{PATIENCE, RELOAD_PATIENCE, Reach, client_fatal, read, socket};
use lockstep_api::admin::client::{AdminClient, ClientError};
use lockstep_api::admin::protocol::{
    Command, FirmDetail, ProblemCode, SessionDetail, ShowFirm, ShowSession,
};
use lockstep_runtime::fatal::{ExitCode, Fatal};
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::time::Duration;

pub struct NodeConnection<'a> {
    reach: &'a Reach,
    patience: Duration,
    /// The configuration file must be right as a whole.
    is_reload: bool,
    client: Option<AdminClient>,
}

impl<'a> NodeConnection<'a> {
    pub fn new(reach: &'a Reach) -> Self {
        Self {
            reach,
            patience: reach.timeout.unwrap_or(PATIENCE),
            is_reload: false,
            client: None,
        }
    }

    /// For `reload`, which takes longer, and for which the node reads the configuration file.
    pub fn for_reload(reach: &'a Reach) -> Self {
        Self {
            patience: reach.timeout.unwrap_or(RELOAD_PATIENCE),
            is_reload: true,
            ..Self::new(reach)
        }
    }

    /// Sends a command with the operator's note, and returns the node's answer.
    pub fn ask(&mut self, command: Command) -> Result<Value, Fatal> {
        let client = match &mut self.client {
            Some(client) => client,
            None => {
                let path = socket::path(self.reach, self.is_reload)?;
                let client = AdminClient::connect_within(&path, self.patience);
                self.client.insert(client.map_err(|e| client_fatal(&e))?)
            }
        };
        let note = self.reach.note.as_deref();
        let (has_acted, has_effect) = (&self.reach.has_acted, command.has_effect());
        let answer = client.ask_json(command, note);
        // Other errors have the exit code for an unknown result already, or mean that the node did not execute the request.
        if has_effect && matches!(answer, Ok(_) | Err(ClientError::Answer(_))) {
            has_acted.set(true);
        }
        answer.map_err(|error| {
            let mut why = client_fatal(&error);
            let is_deposed =
                matches!(&error, ClientError::Problem(it) if it.code == ProblemCode::NotLeader);
            if is_deposed && has_acted.get() {
                // The next leader may complete what this one has begun.
                why.code = ExitCode::Unconfirmed;
            }
            why
        })
    }

    /// Ends the connection. The next question opens another.
    pub fn hang_up(&mut self) {
        self.client = None;
    }

    pub fn view<T: DeserializeOwned>(&mut self, command: Command) -> Result<T, Fatal> {
        read(&self.ask(command)?)
    }

    /// The id of a firm, given by its id or code.
    pub fn firm(&mut self, name: &str) -> Result<u32, Fatal> {
        if let Some(id) = id(name) {
            return Ok(id);
        }
        let code = Some(name.to_owned());
        let found = self.view::<FirmDetail>(Command::ShowFirm(ShowFirm { id: 0, code }));
        Ok(found.map_err(not_looked_up)?.firm.id)
    }

    /// The id of a session, given by its id or user.
    pub fn session(&mut self, name: &str) -> Result<u32, Fatal> {
        if let Some(id) = id(name) {
            return Ok(id);
        }
        let user = Some(name.to_owned());
        let found = self.view::<SessionDetail>(Command::ShowSession(ShowSession { id: 0, user }));
        Ok(found.map_err(not_looked_up)?.session.id)
    }

    pub fn firms(&mut self, names: &[String]) -> Result<Vec<u32>, Fatal> {
        names.iter().map(|name| self.firm(name)).collect()
    }
}

fn id(name: &str) -> Option<u32> {
    let is_number = !name.is_empty() && name.bytes().all(|b| b.is_ascii_digit());
    name.parse().ok().filter(|_| is_number)
}

/// The error if a name could not be looked up. The command itself was then not sent, so its result is known.
fn not_looked_up(mut why: Fatal) -> Fatal {
    if why.code == ExitCode::Unconfirmed {
        why.code = ExitCode::CheckFailed;
        why.message += "; the name could not be looked up, nothing was done; an id needs no look";
        return why;
    }
    not_found(why)
}

/// The error of a lookup before a command. If the node does not know the firm or session, the command is not sent.
pub fn not_found(mut why: Fatal) -> Fatal {
    if why.code == ExitCode::CheckFailed {
        why.message += "; nothing was done";
    }
    why
}
