//! The recent admin commands. They end the section `Position`, and are absent if there are none.

use crate::image::LoadError;
use crate::image::refusal::walk_refusal;
use crate::image::walk::{Reader, Walk, Writer};
use crate::state::cluster::admin_commands::{COMMAND_RESULTS_MAX, CommandResult};
use crate::state::machine::StateMachine;
use lockstep_record::{Kind, Sequence};

/// The bytes that `walk_command_result` covers.
const COMMAND_RESULT_LENGTH: usize = 25;

impl StateMachine {
    pub(crate) fn write_command_results(&self, writer: &mut Writer<'_>) {
        for result in &self.command_results.0 {
            walk_command_result(writer, &mut result.clone());
        }
    }

    pub(crate) fn read_command_results(&mut self, reader: &mut Reader<'_>) -> Result<(), LoadError> {
        while reader.remaining() >= COMMAND_RESULT_LENGTH {
            let mut result = CommandResult {
                key: 0,
                fingerprint: 0,
                is_complete: false,
                sequence: Sequence(0),
                kind: Kind(0),
                refusal: None,
            };
            walk_command_result(reader, &mut result);
            reader.check()?;
            let all = &mut self.command_results.0;
            if all.len() == COMMAND_RESULTS_MAX || all.iter().any(|other| other.key == result.key) {
                return Err(reader.invalid("an idempotency key is repeated, or there are too many"));
            }
            all.push_back(result);
        }
        Ok(())
    }
}

fn walk_command_result(walk: &mut impl Walk, result: &mut CommandResult) {
    let CommandResult { key, fingerprint, is_complete, sequence, kind, refusal } = result;
    walk.u64(key);
    walk.u32(fingerprint);
    walk.flag(is_complete);
    walk.u64(&mut sequence.0);
    walk.u16(&mut kind.0);
    walk_refusal(walk, refusal);
}
