//! The staged definition records in the image. A snapshot can be taken between staging and commit.

use crate::image::walk::{Reader, Walk, Writer};
use crate::image::{LoadError, StateMachine};
use crate::state::definition::staging::RecordBuffer;
use crate::table::NONE;

impl StateMachine {
    pub(crate) fn write_staged(&self, writer: &mut Writer<'_>) {
        writer.put(self.staging.refused_at.unwrap_or(NONE));
        writer.put(self.staging.records.count());
        let mut buffer = RecordBuffer::new();
        for record in self.staging.records.iter() {
            let copy = &mut buffer.0[..record.len()];
            copy.copy_from_slice(record);
            writer.put(copy.len() as u32);
            writer.bytes(copy);
        }
    }

    /// Checks only the framing of the records. Their commit checks the content.
    pub(crate) fn read_staged(&mut self, reader: &mut Reader<'_>) -> Result<(), LoadError> {
        self.staging.refused_at = Some(reader.get()?).filter(|position| *position != NONE);
        let mut read = RecordBuffer::new();
        let mut buffer = RecordBuffer::new();
        for _ in 0..reader.get()? {
            let length = reader.get()? as usize;
            let Some(bytes) = read.0.get_mut(..length) else {
                return Err(reader.invalid("a staged record is too long"));
            };
            reader.bytes(bytes);
            reader.check()?;
            let record = buffer.parse(bytes);
            if !record.is_some_and(|record| self.staging.records.push(&record)) {
                return Err(reader.invalid("a staged record is invalid, or there are too many"));
            }
        }
        Ok(())
    }
}
