//! Sends buffered writes to the disk soon after they were made, from another thread.
//!
//! The kernel keeps dirty pages for 30 seconds by default, and then writes them all at once. Under load the stream
//! files and the feed store collect hundreds of megabytes in that time, and the writes of the log would wait behind
//! them for a second.
//!
//! Nothing here makes a byte durable or reports an error: a later [`StorageFile::sync`](super::StorageFile::sync) still
//! does both.

use std::fs::File;
use std::ops::Range;
use std::path::Path;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::sync::{Arc, OnceLock};
use std::thread::Thread;

/// A file is written back in aligned pieces of this many bytes. The piece that an appending writer still fills is left
/// alone.
const PIECE_LENGTH: u64 = 256 << 10;
/// If more requests wait, the disk cannot keep up anyway, and the kernel writes the others in its own time.
const REQUESTS_MAX: usize = 4_096;

/// A path instead of a descriptor, so that a waiting request keeps no file open.
type Request = (Arc<Path>, Range<u64>);

/// There is one for the process, as there is one page cache.
static QUEUE: OnceLock<(SyncSender<Request>, Thread)> = OnceLock::new();

/// The receiving end of the requests of all buffered files of this process.
#[derive(Debug)]
pub struct WriteBack(Receiver<Request>);

impl WriteBack {
    /// From now on, the calling thread is unparked whenever there is a request. `None` if another thread has called
    /// this.
    pub fn attach() -> Option<Self> {
        let (sender, receiver) = sync_channel(REQUESTS_MAX);
        QUEUE.set((sender, std::thread::current())).ok().map(|()| Self(receiver))
    }

    /// Starts the writes of the oldest request, and does not wait for them. Returns `false` if there is none.
    pub fn do_work(&self) -> bool {
        let Ok((path, range)) = self.0.try_recv() else {
            return false;
        };
        // The file may have been renamed or deleted since.
        if let Ok(file) = File::open(path) {
            crate::host::os::start_write_back(&file, range);
        }
        true
    }
}

/// Requests the pieces whose last byte is in `written`. It neither blocks nor allocates.
#[inline]
pub(super) fn request(path: &Arc<Path>, written: Range<u64>) {
    let [start, end] = [written.start, written.end].map(|offset| offset - offset % PIECE_LENGTH);
    if start < end
        && let Some((sender, thread)) = QUEUE.get()
        && sender.try_send((Arc::clone(path), start..end)).is_ok()
    {
        thread.unpark();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::{DirectStorage, Storage, StorageFile, WriteMode};

    /// Regression: 700 MB of stream files were written at once, the log's writes stalled for a second, and the leader
    /// changed.
    #[test]
    fn each_complete_piece_of_a_buffered_file_is_requested_once() {
        let write_back = WriteBack::attach().unwrap();
        let directory = tempfile::tempdir().unwrap();
        let file = DirectStorage::at(directory.path()).create("stream", WriteMode::Buffered).unwrap();
        let mut offset = 0;
        let mut pieces = Vec::new();
        for length in [100, PIECE_LENGTH - 100, 1, 2 * PIECE_LENGTH, 5_000] {
            // Other tests write files too.
            write_back.0.try_iter().for_each(drop);
            file.write_at(offset, &vec![1; length as usize]).unwrap();
            offset += length;
            let own = write_back.0.try_iter().filter(|(path, _)| path.starts_with(directory.path()));
            pieces.extend(own.map(|(_, range)| range.start / PIECE_LENGTH..range.end / PIECE_LENGTH));
        }
        assert_eq!(pieces, [0..1, 1..3]);
    }
}
