//! The term in which the timeline began. Only with the feature `corrections_0_4`, and not on the first timeline.

use crate::image::Loaded;
use crate::image::walk::{Reader, Walk, Writer};
use crate::state::machine::StateMachine;

impl StateMachine {
    pub(crate) fn write_timeline_term(&self, writer: &mut Writer<'_>) {
        if self.day.timeline != 0 {
            writer.u64(&mut { self.timeline_term.0 });
        }
    }

    pub(crate) fn read_timeline_term(&mut self, reader: &mut Reader<'_>) -> Loaded {
        if self.day.timeline != 0 {
            reader.u64(&mut self.timeline_term.0);
        }
        if self.timeline_term > self.applied.term {
            return Err(reader.invalid("the timeline began after the last batch"));
        }
        reader.check()
    }
}
