//! Encodes the payload of a response frame.

use lockstep_admin_api::frame::RESPONSE_LENGTH_MAX;
use lockstep_admin_api::protocol::{Outcome, Problem, ProblemCode, Response, VERSION};

/// The payload of a response frame.
pub(super) fn response(id: u64, outcome: Outcome, next: Option<u32>) -> Vec<u8> {
    let encode = |outcome| {
        let response: Response = Response { version: VERSION, id, outcome, next };
        serde_json::to_vec(&response).unwrap_or_default()
    };
    let content = encode(outcome);
    if (1..=RESPONSE_LENGTH_MAX).contains(&content.len()) {
        return content;
    }
    let what = format!("the request was executed, but its response is longer than {RESPONSE_LENGTH_MAX} bytes");
    encode(Outcome::Error(Problem::new(ProblemCode::Unreported, what)))
}

/// The payload of a response frame with an error.
pub(super) fn error(id: u64, problem: Problem) -> Vec<u8> {
    response(id, Outcome::Error(problem), None)
}
