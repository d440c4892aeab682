//! The recent admin commands. They end the section `Position`, and are absent if there are none.

use super::transfers::walk_refusal;
use super::walk::{Reader, Walk, Writer};
use super::{LoadError, StateMachine};
use crate::state::executions::{EXECUTIONS_MAX, Execution};

use lockstep_record::{Kind, Sequence};

/// The bytes that `walk_execution` covers.
const EXECUTION_LENGTH: usize = 25;

impl StateMachine {
    pub(super) fn write_executions(&self, writer: &mut Writer<'_>) {
        for execution in &self.executions.0 {
            walk_execution(writer, &mut execution.clone());
        }
    }

    pub(super) fn read_executions(&mut self, reader: &mut Reader<'_>) -> Result<(), LoadError> {
        while reader.remaining() >= EXECUTION_LENGTH {
            let mut execution = Execution {
                key: 0,
                fingerprint: 0,
                is_complete: false,
                sequence: Sequence(0),
                kind: Kind(0),
                refusal: None,
            };
            walk_execution(reader, &mut execution);
            reader.check()?;
            let all = &mut self.executions.0;
            if all.len() == EXECUTIONS_MAX || all.iter().any(|other| other.key == execution.key) {
                return Err(reader.invalid("an idempotency key is repeated, or there are too many"));
            }
            all.push_back(execution);
        }
        Ok(())
    }
}

fn walk_execution(walk: &mut impl Walk, execution: &mut Execution) {
    let Execution { key, fingerprint, is_complete, sequence, kind, refusal } = execution;
    walk.u64(key);
    walk.u32(fingerprint);
    walk.flag(is_complete);
    walk.u64(&mut sequence.0);
    walk.u16(&mut kind.0);
    walk_refusal(walk, refusal);
}
