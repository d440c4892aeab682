//! The worker that writes buffered files back steadily; [`WriteBack`] says why.

use lockstep_journal::storage::WriteBack;
use lockstep_runtime::agent::Now;
use lockstep_runtime::worker::{Wake, Worker};

#[derive(Debug, Default)]
pub(crate) struct WriteBackWorker(Option<WriteBack>);

impl Worker for WriteBackWorker {
    fn name(&self) -> &'static str {
        "write_back"
    }

    fn begin(&mut self) {
        self.0 = WriteBack::attach();
    }

    fn do_work(&mut self, _: Now) -> Wake {
        if self.0.as_ref().is_some_and(WriteBack::do_work) { Wake::AtOnce } else { Wake::WhenWoken }
    }

    fn is_awaited_at_stop(&self) -> bool {
        false
    }
}
