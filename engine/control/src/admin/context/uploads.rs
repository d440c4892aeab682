//! Reassembles definition files that are sent in pieces.

use crate::admin::records::malformed;
use crate::admin::views;
use lockstep_admin_api::protocol::{DEFINITION_LENGTH_MAX, Problem, UploadDefinition, upload_name};
use std::collections::VecDeque;

/// The number of uploaded files that a node retains. A further one replaces the oldest.
const UPLOADS_MAX: usize = 2;

/// Definition files that are too long for one request, by their SHA-256, oldest first.
#[derive(Default)]
pub struct Uploads(VecDeque<(String, String)>);

/// Omits the texts, which contain password hashes.
impl std::fmt::Debug for Uploads {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Uploads").field(&self.0.len()).finish()
    }
}

impl Uploads {
    /// Appends a piece. One that has arrived before is ignored, so that a request can be repeated.
    pub(crate) fn append(&mut self, piece: &UploadDefinition) -> Result<(), Problem> {
        let offset = piece.offset as usize;
        let added = piece.text.expose();
        if offset + added.len() > DEFINITION_LENGTH_MAX {
            return Err(malformed(format!(
                "the file is longer than the limit of {DEFINITION_LENGTH_MAX} bytes: split it"
            )));
        }
        match self.0.iter_mut().find(|(name, _)| *name == piece.sha256) {
            Some((_, text)) if offset == text.len() => text.push_str(added),
            Some((_, text)) if offset + added.len() <= text.len() => {}
            None if offset == 0 => {
                if self.0.len() == UPLOADS_MAX {
                    self.0.pop_front();
                }
                self.0.push_back((piece.sha256.clone(), added.to_owned()));
            }
            _ => return Err(self.discard(&piece.sha256)),
        }
        Ok(())
    }

    pub(crate) fn text(&mut self, sha256: &str) -> Result<String, Problem> {
        match self.0.iter().find(|(name, _)| name == sha256) {
            Some((_, text)) if upload_name(text) == sha256 => Ok(text.clone()),
            _ => Err(self.discard(sha256)),
        }
    }

    fn discard(&mut self, sha256: &str) -> Problem {
        self.0.retain(|(name, _)| name != sha256);
        views::not_found(
            "the leader does not have the whole file: the leader has changed, or other uploads have replaced it. \
             Nothing was changed; repeat the command",
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use lockstep_admin_api::protocol::{ApplyDefinition, ProblemCode};

    #[test]
    fn uploads_are_verified_repeatable_and_bounded() {
        let file = |line: &str| {
            let text = line.repeat(20_000);
            let (request, pieces) = ApplyDefinition::new("venue.toml", &text);
            (text, request.upload.unwrap(), pieces)
        };
        let (text, name, pieces) = file("# é\n");
        let mut uploads = Uploads::default();
        uploads.append(&pieces[0]).unwrap();
        assert!(uploads.append(&pieces[2]).is_err(), "a piece is missing");
        uploads.append(&pieces[0]).unwrap();
        assert!(uploads.text(&name).is_err(), "the end is missing");
        for piece in pieces.iter().flat_map(|piece| [piece, piece]) {
            uploads.append(piece).unwrap();
        }
        assert!(uploads.text(&name) == Ok(text));
        for other in ["# a\n", "# b\n"] {
            uploads.append(&file(other).2[0]).unwrap();
        }
        assert!(uploads.text(&name).is_err(), "it was replaced");
        let beyond = UploadDefinition { offset: DEFINITION_LENGTH_MAX as u32, ..pieces[0].clone() };
        assert_eq!(uploads.append(&beyond).unwrap_err().code, ProblemCode::Malformed);
    }
}
