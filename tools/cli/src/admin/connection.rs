//! The connection to a node, which is opened when it is first needed.

pub(crate) mod socket;
pub mod startup;

use super::{ClientOptions, LONG_TIMEOUT, TIMEOUT, client_fatal};
use lockstep_admin_api::client::{AdminClient, ClientError};
use lockstep_admin_api::protocol::{Command, IdempotencyKey, ProblemCode, Reply, Request, UnexpectedReply};
use lockstep_control::admin::socket::os::peer_of;
use lockstep_runtime::fatal::{ExitCode, Fatal};
use startup::{Purpose, Startup};

use std::time::{Duration, Instant};

pub struct NodeConnection<'a> {
    options: &'a ClientOptions,
    timeout: Duration,
    client: Option<AdminClient>,
    /// The idempotency key for the activation that follows a rule's definition.
    reserved_key: Option<IdempotencyKey>,
}

impl<'a> NodeConnection<'a> {
    pub fn new(options: &'a ClientOptions) -> Self {
        Self { options, timeout: options.timeout.unwrap_or(TIMEOUT), client: None, reserved_key: None }
    }

    /// For `apply`, `export` and `promote`, which take longer.
    pub fn for_long_command(options: &'a ClientOptions) -> Self {
        Self { timeout: options.timeout.unwrap_or(LONG_TIMEOUT), ..Self::new(options) }
    }

    /// Connects to the node, unless the connection is open already.
    pub fn connect(&mut self, purpose: Purpose) -> Result<&mut AdminClient, Fatal> {
        let options = self.options;
        let failed = |error: ClientError| {
            let is_absent = matches!(error, ClientError::NoSocket(_) | ClientError::NotRunning(_));
            if is_absent && let Some(startup) = Startup::of(options) {
                return startup.into_error(options, purpose);
            }
            client_fatal(&error)
        };
        let client = match self.client.take() {
            Some(client) => client,
            None => AdminClient::connect_within(&socket::path(options)?, self.timeout).map_err(failed)?,
        };
        Ok(self.client.insert(client))
    }

    /// Sends a command with the operator's note, and returns the reply. Retries while the outcome is unknown.
    pub fn execute(&mut self, command: Command) -> Result<Reply, Fatal> {
        self.connect(Purpose::Command)?;
        let has_acted = &self.options.has_acted;
        let has_effect = command.has_effect();
        let mut request = Request::new(command);
        request.note.clone_from(&self.options.note);
        if request.command.appends_records() {
            let given = self.options.idempotency_key.map(IdempotencyKey).or(self.reserved_key);
            let key = given.map_or_else(IdempotencyKey::random, Ok);
            let key = key.map_err(|e| Fatal::new(ExitCode::Io, format!("admin: random numbers: {e}")))?;
            // `rule deploy` sends two commands. The definition uses the complement, so that one key repeats both
            // safely.
            let is_definition = matches!(request.command, Command::DefineRule(_));
            self.reserved_key = is_definition.then_some(key);
            request.idempotency_key = Some(if is_definition { IdempotencyKey(!key.0) } else { key });
            self.options.sent_key.set(Some(key));
        }
        let deadline = Instant::now() + self.timeout;
        let client = self.connect(Purpose::Command)?;
        let mut result = client.request_with_retries(&request);
        // A change of several steps is not abandoned during a long election. The node waits before each refusal.
        while has_acted.get() && result.as_ref().is_err_and(has_no_leader) && Instant::now() < deadline {
            result = client.request_with_retries(&request);
        }
        // Other errors have the exit code for an unknown result already, or mean that the node did not execute the
        // request.
        if has_effect && matches!(result, Ok(_) | Err(ClientError::InvalidResponse(_))) {
            has_acted.set(true);
        }
        result.map_err(|error| {
            let mut why = client_fatal(&error);
            why.message = unsupported_request(&why.message).unwrap_or(why.message);
            // The node knows only the complement of a definition's key.
            if let (Some(sent), Some(given)) = (request.idempotency_key, self.options.sent_key.get()) {
                let [sent, given] = [sent, given].map(|key| format!("idempotency key {} ", key.0));
                why.message = why.message.replace(&sent, &given);
            }
            if has_no_leader(&error) && has_acted.get() {
                // The next leader may complete what this one has begun.
                why.code = ExitCode::Unconfirmed;
            }
            why
        })
    }

    /// The id of the connected process; 0 if it is in another PID namespace.
    pub fn peer_pid(&self) -> Option<i32> {
        Some(peer_of(self.client.as_ref()?.socket()).ok()?.pid)
    }

    /// Closes the connection. The next request reconnects.
    pub fn disconnect(&mut self) {
        self.client = None;
    }

    /// Like [`Self::execute`], for a caller that expects a reply of type `T`.
    pub fn view<T: TryFrom<Reply, Error = UnexpectedReply>>(&mut self, command: Command) -> Result<T, Fatal> {
        T::try_from(self.execute(command)?).map_err(|e| client_fatal(&ClientError::InvalidResponse(e.to_string())))
    }
}

fn has_no_leader(error: &ClientError) -> bool {
    matches!(error, ClientError::Problem(it) if it.code == ProblemCode::NotLeader)
}

/// Rewrites a node's error about a command, field or value that it cannot parse. This binary has written the request,
/// so the node is older. There is no error code for that: the node sends its parser's message followed by
/// `(node N runs release R)`.
fn unsupported_request(message: &str) -> Option<String> {
    let (before, rest) = message.split_once("request: unknown ")?;
    let name = rest.split('`').nth(1)?;
    let release = rest.strip_suffix(')')?.rsplit_once(" (")?.1;
    Some(format!("{before}{release}, which does not support `{name}`: upgrade that node; nothing was done"))
}

/// Annotates the error of a preliminary lookup: if the firm or session does not exist, the command
/// is not sent.
pub fn not_found(mut why: Fatal) -> Fatal {
    if why.code == ExitCode::CheckFailed {
        why.message += "; nothing was done";
    }
    why
}

/// Runs a query that precedes a command. A timeout here means that the command was not sent.
pub(super) fn query_first<T: TryFrom<Reply, Error = UnexpectedReply>>(
    node: &mut NodeConnection<'_>,
    command: Command,
) -> Result<T, Fatal> {
    node.view(command).map_err(|mut why| {
        if why.code == ExitCode::Unconfirmed {
            why.code = ExitCode::CheckFailed;
            why.message += "; nothing was done";
        }
        why
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression: `rule deploy` printed the 80 commands that an older leader knew, and no remedy.
    #[test]
    fn a_request_that_a_node_cannot_parse_names_the_node_and_the_remedy() {
        for command in [r#""later""#, r#"{"revert_feature":{"later":1}}"#] {
            let (_, problem) =
                Request::parse(format!(r#"{{"version":0,"command":{command}}}"#).as_bytes()).unwrap_err();
            let shown = unsupported_request(&format!("admin: {} (node 3 runs release 0.3.0)", problem.message));
            let expected =
                "admin: node 3 runs release 0.3.0, which does not support `later`: upgrade that node; nothing was done";
            assert_eq!(shown.as_deref(), Some(expected), "{problem:?}");
        }
    }
}
