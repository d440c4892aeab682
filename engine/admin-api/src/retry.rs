//! Repeats a command whose outcome is unknown. Its idempotency key makes it take effect once (decision 0072).
#![expect(clippy::disallowed_methods, reason = "runs in the command-line tool")]

use super::client::{AdminClient, ClientError};
use super::protocol::{IdempotencyKey, Problem, ProblemCode, RecordOutcome, Reply, Request};
use lockstep_runtime::platform::ThisMachine;
use std::time::{Duration, Instant};

/// The pause between two attempts.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

impl IdempotencyKey {
    /// A new key. Fails if the kernel provides no random numbers.
    pub fn random() -> std::io::Result<Self> {
        let random = ThisMachine::shared().random_id()?;
        Ok(Self(u64::from_le_bytes(*random.first_chunk().expect("sixteen bytes"))))
    }
}

impl AdminClient {
    /// Like [`Self::request`], but reconnects and repeats the request while its outcome is unknown, until the client's
    /// timeout has passed. A command that appends records is repeated only if it has an idempotency key.
    ///
    /// Once an attempt may have taken effect, no later error claims that nothing was done.
    pub fn request_with_retries(&mut self, request: &Request) -> Result<Reply, ClientError> {
        let command = &request.command;
        let deadline = Instant::now() + self.timeout();
        let is_safe = command.is_safe_to_retry() && (request.idempotency_key.is_some() || !command.appends_records());
        let mut result = self.request(request.clone());
        while is_safe && is_unknown(&result) && Instant::now() + RETRY_PAUSE < deadline {
            std::thread::sleep(RETRY_PAUSE);
            match self.reconnect().and_then(|()| self.request(request.clone())) {
                Err(ClientError::Problem(problem)) if is_final(&problem) => {
                    let why = problem.message.replace("; nothing was done", "");
                    let what = format!("the outcome of the first attempt is unknown, and its retry failed: {why}");
                    return Err(ClientError::Problem(Problem::new(ProblemCode::TimedOut, what)));
                }
                retried @ (Ok(_) | Err(ClientError::InvalidResponse(_))) => result = retried,
                Err(_) => {}
            }
        }
        result
    }
}

fn is_unknown(result: &Result<Reply, ClientError>) -> bool {
    match result {
        Ok(Reply::Records(result)) => result.count(RecordOutcome::Unknown) > 0,
        Err(ClientError::Problem(problem)) => problem.code == ProblemCode::TimedOut,
        Err(ClientError::NoResponse { .. }) => true,
        _ => false,
    }
}

/// Whether another retry would fail in the same way.
fn is_final(problem: &Problem) -> bool {
    let transient = [ProblemCode::TimedOut, ProblemCode::NotLeader, ProblemCode::Stopping];
    !transient.contains(&problem.code)
}
