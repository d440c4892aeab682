//! Builds and describes the records of admin commands.

use super::views;
use lockstep_admin_api::protocol::{IdOrName, Problem, ProblemCode};
use lockstep_config::definition::{self, padded};
use lockstep_config::proposals::VenueState;
use lockstep_record::{Kind, TransferTerms};

pub(super) fn malformed(what: impl std::fmt::Display) -> Problem {
    Problem::new(ProblemCode::Malformed, what.to_string())
}

pub(super) fn refused(what: impl std::fmt::Display) -> Problem {
    Problem::new(ProblemCode::Refused, what.to_string())
}

/// A record without an operator. The identity is added when the record is sent to the log.
pub(super) fn unsigned<B: lockstep_record::Body>(body: &B) -> Vec<u8> {
    definition::record(body, &[], "")
}

/// The record of a transfer, without an operator.
pub(super) fn transfer_record(terms: &TransferTerms) -> Vec<u8> {
    definition::record(&terms.body(), &Vec::from_iter(terms.parts()), "")
}

/// Resolves a firm code to its id.
pub(super) async fn firm_id(firm: &IdOrName, known: &impl VenueState) -> Result<u32, Problem> {
    match firm {
        IdOrName::Id(id) => Ok(*id),
        IdOrName::Name(code) => known.find_firm(code).await.ok_or_else(|| views::unknown_firm(code)),
    }
}

/// Like [`firm_id`], where the wrong firm would get access to money: it refuses an id that is also another firm's code.
pub(super) async fn unambiguous_firm_id(firm: &IdOrName, known: &impl VenueState) -> Result<u32, Problem> {
    if let IdOrName::Id(id) = firm
        && known.find_firm(&id.to_string()).await.is_some_and(|other| other != *id)
    {
        return Err(malformed(format!(
            "firm = {id} is ambiguous, because a number is read as an id: write name:{id} (in JSON, a string) for the \
             firm whose code is {id}, or the code of the firm whose id is {id}; nothing was done"
        )));
    }
    firm_id(firm, known).await
}

/// Text as a field of fixed length. The state machine checks its content.
pub(super) fn field<const N: usize>(name: &str, value: &str) -> Result<[u8; N], Problem> {
    let graphic = value.bytes().all(|b| b.is_ascii_graphic());
    if value.is_empty() || value.len() > N || !graphic {
        let what = format!("{name} {value:?}: must be 1 to {N} printable characters");
        return Err(malformed(what));
    }
    Ok(padded(value))
}

pub(super) fn kind_of(record: &[u8]) -> Kind {
    match record {
        [_, _, _, _, low, high, ..] => Kind(u16::from_le_bytes([*low, *high])),
        _ => Kind(0),
    }
}

pub(super) fn kind_name(record: &[u8]) -> String {
    let kind = kind_of(record);
    kind.name().map_or_else(|| format!("kind_{}", kind.0), str::to_owned)
}
