//! Whether changes need a second operator, and the change that awaits one. Absent if neither applies.

use super::active::walk_since;
use crate::image::LoadError;
use crate::image::walk::{Reader, Walk, Writer, walk_flags};
use crate::state::features::active::Since;
use crate::state::features::confirmation::{Confirmation, RECORD_MAX, UnconfirmedChange};
use crate::state::machine::StateMachine;

impl StateMachine {
    pub(crate) fn write_confirmation(&self, writer: &mut Writer<'_>) {
        if self.confirmation == Confirmation::default() {
            return;
        }
        let Confirmation { mut is_needed, pending } = self.confirmation;
        walk_flags(writer, [&mut is_needed, &mut pending.is_some()]);
        if let Some(mut pending) = pending {
            let mut bytes = [0; RECORD_MAX];
            let length = pending.record().bytes().len();
            bytes[..length].copy_from_slice(pending.record().bytes());
            writer.put(length as u32);
            writer.bytes(&mut bytes[..length]);
            walk_since(writer, &mut pending.since);
        }
    }

    pub(crate) fn read_confirmation(&mut self, reader: &mut Reader<'_>) -> Result<(), LoadError> {
        let mut is_needed = false;
        let mut has_pending = false;
        walk_flags(reader, [&mut is_needed, &mut has_pending]);
        if !is_needed && !has_pending {
            return Err(reader.invalid("the confirmation state is empty"));
        }
        self.confirmation.is_needed = is_needed;
        if has_pending {
            let length = reader.get()? as usize;
            let mut bytes = [0; RECORD_MAX];
            let Some(record) = bytes.get_mut(..length) else {
                return Err(reader.invalid("the pending record is too long"));
            };
            reader.bytes(record);
            let mut since = Since::default();
            walk_since(reader, &mut since);
            reader.check()?;
            let pending = UnconfirmedChange::new(record, since);
            let pending = pending.filter(|_| since.sequence <= self.applied.sequence);
            let pending = pending.ok_or_else(|| reader.invalid("the pending record is invalid"))?;
            self.confirmation.pending = Some(pending);
        }
        Ok(())
    }
}
