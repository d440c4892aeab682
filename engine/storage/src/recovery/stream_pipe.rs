//! Rewrites stream files during a replay: the replay encodes the packets, and another thread writes
//! them.

use crate::stream_agent::StreamStore;
use lockstep_journal::stream::StreamDay;
use lockstep_record::SessionId;
use lockstep_runtime::fatal::{ExitCode, Fatal};
use std::sync::mpsc::{Receiver, Sender, SyncSender, channel, sync_channel};

/// Size of a chunk handed to the writer, and the most chunks that may be queued.
const CHUNK_LENGTH: usize = 1 << 20;
const CHUNKS_MAX: usize = 8;
/// The header before each packet: session u32, number u64, length u32.
const HEAD_LENGTH: usize = 16;

enum Work {
    Packets(Vec<u8>),
    BeginDay(StreamDay),
}

/// The replay's end of the pipe. Order is preserved. A failure of the writer surfaces at the next
/// chunk or flush.
pub(super) struct StreamsSender {
    to_writer: SyncSender<Work>,
    emptied: Receiver<Vec<u8>>,
    chunk: Vec<u8>,
}

/// The writer's end of the pipe.
pub(super) struct StreamsWriter {
    work: Receiver<Work>,
    emptied: Sender<Vec<u8>>,
}

pub(super) fn pair() -> (StreamsSender, StreamsWriter) {
    let (to_writer, work) = sync_channel(CHUNKS_MAX);
    let (back, emptied) = channel();
    let sender = StreamsSender { to_writer, emptied, chunk: Vec::with_capacity(CHUNK_LENGTH) };
    let emptied = back;
    (sender, StreamsWriter { work, emptied })
}

impl StreamsSender {
    /// If this fails, the writer's own error has the cause.
    fn send(&self, work: Work) -> Result<(), Fatal> {
        let gone = |_| Fatal::new(ExitCode::Io, "stream files: the writer thread has exited");
        self.to_writer.send(work).map_err(gone)
    }

    #[cold]
    fn pass_on(&mut self) -> Result<(), Fatal> {
        let fresh = || Vec::with_capacity(CHUNK_LENGTH);
        let next = self.emptied.try_recv().unwrap_or_else(|_| fresh());
        let chunk = std::mem::replace(&mut self.chunk, next);
        self.send(Work::Packets(chunk))
    }
}

impl StreamStore for StreamsSender {
    fn begin_day(&mut self, day: StreamDay) -> Result<(), Fatal> {
        self.pass_on()?;
        self.send(Work::BeginDay(day))
    }

    #[inline]
    fn append(&mut self, session: SessionId, number: u64, packet: &[u8]) -> Result<(), Fatal> {
        if self.chunk.len() + HEAD_LENGTH + packet.len() > CHUNK_LENGTH {
            self.pass_on()?;
        }
        let mut head = [0; HEAD_LENGTH];
        head[..4].copy_from_slice(&session.0.to_le_bytes());
        head[4..12].copy_from_slice(&number.to_le_bytes());
        head[12..].copy_from_slice(&(packet.len() as u32).to_le_bytes());
        self.chunk.extend_from_slice(&head);
        self.chunk.extend_from_slice(packet);
        Ok(())
    }

    fn holds(&mut self, _: SessionId, _: u64) -> Result<bool, Fatal> {
        Ok(false)
    }

    fn flush(&mut self) -> Result<(), Fatal> {
        self.pass_on()
    }

    fn unwritten_count(&self) -> usize {
        usize::from(!self.chunk.is_empty())
    }
}

impl StreamsWriter {
    /// Writes until the sender is dropped.
    pub fn run<T: StreamStore>(self, store: &mut T) -> Result<(), Fatal> {
        for work in self.work {
            match work {
                Work::BeginDay(day) => store.begin_day(day)?,
                Work::Packets(mut chunk) => {
                    write(&chunk, store)?;
                    chunk.clear();
                    // The sender may already be gone.
                    let _ = self.emptied.send(chunk);
                }
            }
        }
        store.flush()
    }
}

fn write<T: StreamStore>(mut chunk: &[u8], store: &mut T) -> Result<(), Fatal> {
    while let Some((head, rest)) = chunk.split_first_chunk::<HEAD_LENGTH>() {
        let [a, b, c, d, n @ .., e, f, g, h] = *head;
        let session = SessionId(u32::from_le_bytes([a, b, c, d]));
        let (packet, rest) = rest.split_at(u32::from_le_bytes([e, f, g, h]) as usize);
        store.append(session, u64::from_le_bytes(n), packet)?;
        chunk = rest;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Records all calls in order, and fails at a chosen packet.
    #[derive(Default)]
    struct Recorder {
        packets: Vec<(u32, u64, Vec<u8>)>,
        days: Vec<(usize, StreamDay)>,
        flushed: usize,
        fails_at: Option<usize>,
    }

    impl StreamStore for Recorder {
        fn begin_day(&mut self, day: StreamDay) -> Result<(), Fatal> {
            self.days.push((self.packets.len(), day));
            Ok(())
        }

        fn append(&mut self, session: SessionId, number: u64, packet: &[u8]) -> Result<(), Fatal> {
            if self.fails_at == Some(self.packets.len()) {
                return Err(Fatal::new(ExitCode::DiskFull, "full"));
            }
            self.packets.push((session.0, number, packet.to_vec()));
            Ok(())
        }

        fn holds(&mut self, _: SessionId, _: u64) -> Result<bool, Fatal> {
            Ok(false)
        }

        fn flush(&mut self) -> Result<(), Fatal> {
            self.flushed = self.packets.len();
            Ok(())
        }

        fn unwritten_count(&self) -> usize {
            0
        }
    }

    const COUNT: usize = 100_000;

    fn packet(number: usize) -> Vec<u8> {
        vec![number as u8; 3 + number % 60]
    }

    fn send_all(mut sender: StreamsSender) -> Result<(), Fatal> {
        for number in 0..COUNT {
            if number % 30_000 == 0 {
                sender.begin_day(StreamDay::first(b"20260102  "))?;
            }
            let session = SessionId(number as u32 % 7);
            sender.append(session, number as u64, &packet(number))?;
        }
        sender.flush()
    }

    #[test]
    fn everything_arrives_in_order() {
        let (sender, writer) = pair();
        let mut recorder = Recorder::default();
        std::thread::scope(|scope| {
            let sending = scope.spawn(|| send_all(sender));
            writer.run(&mut recorder).unwrap();
            sending.join().unwrap().unwrap();
        });
        let wanted = (0..COUNT).map(|n| (n as u32 % 7, n as u64, packet(n)));
        assert!(recorder.packets.iter().cloned().eq(wanted));
        let days: Vec<_> = recorder.days.iter().map(|day| day.0).collect();
        assert_eq!(days, [0, 30_000, 60_000, 90_000]);
        assert_eq!(recorder.flushed, COUNT);
    }

    #[test]
    fn write_failure_stops_both_ends() {
        let (sender, writer) = pair();
        let mut recorder = Recorder { fails_at: Some(20_000), ..Recorder::default() };
        std::thread::scope(|scope| {
            let sending = scope.spawn(|| send_all(sender));
            let fatal = writer.run(&mut recorder).unwrap_err();
            assert_eq!(fatal.code, ExitCode::DiskFull);
            assert!(sending.join().unwrap().is_err());
        });
    }
}
