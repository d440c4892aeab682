//! The file or stream that lines are written to. It may be full, closed or stalled at any time.

use super::LogFormat;
use super::line::{Level, Line};
use lockstep_net::Interests;
use std::fs::File;
use std::io::{self, ErrorKind, Write};
use std::os::fd::AsRawFd;
use std::time::{Duration, Instant, SystemTime};

/// A pipe that is ready accepts this many bytes at once without waiting.
const PIECE_LENGTH: usize = 4096;
/// How long a working target may delay the following lines.
const TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub struct Target {
    file: File,
    format: LogFormat,
    interests: Interests,
    /// True if the last line was lost. Then no line waits until the target accepts bytes again.
    has_failed: bool,
    /// True if a line was written only in part.
    is_torn: bool,
    /// Number of lines lost since the last one that was written.
    lost: u64,
}

impl Target {
    /// `format` is for the target's own lines.
    pub fn new(file: File, format: LogFormat) -> Self {
        Self { file, format, interests: Interests::with_capacity(1), has_failed: false, is_torn: false, lost: 0 }
    }

    /// Writes a line, which must end with a line feed. Returns false if it is lost.
    pub fn write(&mut self, line: &str) -> bool {
        let timeout = if self.has_failed { Duration::ZERO } else { TIMEOUT };
        let until = Instant::now() + timeout;
        let written = self.catch_up(until).and_then(|()| self.write_until(line.as_bytes(), until));
        self.has_failed = written.is_err();
        self.lost += u64::from(self.has_failed);
        !self.has_failed
    }

    /// Ends a line that was written only in part, and reports how many lines are missing.
    fn catch_up(&mut self, until: Instant) -> io::Result<()> {
        if self.is_torn {
            self.write_until(b"\n", until)?;
        }
        if self.lost > 0 {
            let event = "lines of the log are missing here";
            let line = Line::new(SystemTime::now(), Level::WARN, event);
            let line = line.with("count", self.lost).format(self.format);
            self.write_until(line.as_bytes(), until)?;
            self.lost = 0;
        }
        Ok(())
    }

    fn write_until(&mut self, bytes: &[u8], until: Instant) -> io::Result<()> {
        for mut piece in bytes.chunks(PIECE_LENGTH) {
            while !piece.is_empty() {
                self.wait_until(until)?;
                match self.file.write(piece) {
                    Ok(0) => return Err(ErrorKind::WriteZero.into()),
                    Ok(written) => {
                        piece = &piece[written..];
                        self.is_torn = true;
                    }
                    Err(e) if e.kind() == ErrorKind::Interrupted => {}
                    // Another process made the stream non-blocking, and others may have filled it since it was ready.
                    Err(e) if e.kind() == ErrorKind::WouldBlock && Instant::now() < until => {
                        std::thread::sleep(Duration::from_millis(1));
                    }
                    Err(error) => return Err(error),
                }
            }
        }
        // What was written ends with a line feed.
        self.is_torn = false;
        Ok(())
    }

    /// Waits until the target accepts bytes. Returns an error at once if it cannot.
    fn wait_until(&mut self, until: Instant) -> io::Result<()> {
        self.interests.clear();
        self.interests.push(self.file.as_raw_fd(), true);
        self.interests.wait(until.saturating_duration_since(Instant::now()));
        if self.interests.is_ready(0) { Ok(()) } else { Err(ErrorKind::TimedOut.into()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Read;
    use std::os::fd::OwnedFd;

    fn pipe() -> (io::PipeReader, Target) {
        let (reader, writer) = io::pipe().unwrap();
        (reader, Target::new(File::from(OwnedFd::from(writer)), LogFormat::Text))
    }

    /// `serve | less`: the reader of the log has stopped reading. Lines are dropped after one
    /// timeout, and a later line reports how many.
    #[test]
    fn stalled_reader_drops_and_counts_lines() {
        let (mut reader, mut target) = pipe();
        let line = format!("{}\n", "x".repeat(999));
        let written = (0..1000).take_while(|_| target.write(&line)).count();
        assert!(written >= 16, "{written}");
        let begun = Instant::now();
        assert!((0..500).all(|_| !target.write(&line)));
        assert!(begun.elapsed() < 100 * TIMEOUT, "each line waited again");
        let mut head = vec![0; 40_000];
        reader.read_exact(&mut head).unwrap();
        assert!(target.write("after\n"));
        drop(target);
        let mut rest = String::new();
        reader.read_to_string(&mut rest).unwrap();
        let end = " WARN  lines of the log are missing here count=501\nafter\n";
        assert!(rest.ends_with(end), "{}", &rest[rest.len() - 80..]);
    }

    #[test]
    fn closed_pipe_and_full_disk_only_drop_lines() {
        let (reader, mut target) = pipe();
        drop(reader);
        assert!(!target.write("line\n") && !target.write("line\n"));
        let full = std::fs::OpenOptions::new().write(true).open("/dev/full");
        let mut target = Target::new(full.unwrap(), LogFormat::Json);
        assert!(!target.write("line\n") && !target.write("line\n"));
    }
}
