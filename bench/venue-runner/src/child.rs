//! Runs child processes with a deadline. Tests use this instead of `output`, `status` and `wait` of the standard
//! library, which wait for ever.
//!
//! A child that misses the deadline, or whose guard is dropped, is killed together with its descendants.

use lockstep_runtime::process::signals;
use std::fs;
use std::io::{self, Read};
use std::process::{Child, Command, Output, Stdio};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

/// Far longer than the slowest command of a test needs in a debug build on a loaded host.
const DEADLINE: Duration = Duration::from_secs(600);
/// The longest wait for the end of a killed descendant.
const EXIT_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(2);

pub trait WithDeadline {
    /// Starts the command without standard input, and captures its output.
    fn start(&mut self) -> io::Result<Running>;

    /// Like [`Command::output`]. After the deadline the error has the command and its output so far.
    fn output_in_time(&mut self) -> io::Result<Output> {
        self.start()?.finish()
    }
}

impl WithDeadline for Command {
    fn start(&mut self) -> io::Result<Running> {
        self.stdin(Stdio::null());
        Running::spawn(self.stdout(Stdio::piped()).stderr(Stdio::piped()))
    }
}

/// Guards a child process.
#[derive(Debug)]
pub struct Running {
    child: Child,
    command: String,
    stdout: Capture,
    stderr: Capture,
    deadline: Duration,
}

impl Running {
    /// Starts the command with the standard streams that the caller has chosen. Piped output is captured.
    pub fn spawn(command: &mut Command) -> io::Result<Self> {
        let mut child = command.spawn()?;
        Ok(Self {
            command: format!("{command:?}"),
            stdout: Capture::of(child.stdout.take()),
            stderr: Capture::of(child.stderr.take()),
            child,
            deadline: DEADLINE,
        })
    }

    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// Standard output so far.
    pub fn stdout(&self) -> String {
        self.stdout.text()
    }

    /// Waits for a complete line of standard output that begins with `prefix`, and returns the rest of it.
    pub fn wait_for_line(&mut self, prefix: &str) -> io::Result<String> {
        self.poll(&format!("print {prefix:?}"), |running| {
            let has_ended = running.has_ended()?;
            let text = running.stdout();
            let mut lines = text.split_inclusive('\n');
            match lines.find_map(|line| line.strip_prefix(prefix)?.strip_suffix('\n')) {
                None if has_ended => {
                    let what = format!("ended before it printed {prefix:?}");
                    Err(running.error(io::ErrorKind::UnexpectedEof, &what))
                }
                rest => Ok(rest.map(str::to_owned)),
            }
        })
    }

    /// Waits until the child has exited and its output is complete.
    pub fn finish(&mut self) -> io::Result<Output> {
        self.poll("exit", |running| Ok(running.has_ended()?.then_some(())))?;
        Ok(Output {
            status: self.child.wait()?,
            stdout: self.stdout.bytes().clone(),
            stderr: self.stderr.bytes().clone(),
        })
    }

    pub fn has_ended(&mut self) -> io::Result<bool> {
        let has_exited = self.child.try_wait()?.is_some();
        Ok(has_exited && self.stdout.is_complete() && self.stderr.is_complete())
    }

    fn poll<T>(&mut self, what: &str, mut result: impl FnMut(&mut Self) -> io::Result<Option<T>>) -> io::Result<T> {
        let until = Instant::now() + self.deadline;
        loop {
            if let Some(result) = result(self)? {
                return Ok(result);
            }
            if Instant::now() >= until {
                self.kill();
                let what = format!("did not {what} within {:?}, and was killed", self.deadline);
                return Err(self.error(io::ErrorKind::TimedOut, &what));
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    fn error(&self, kind: io::ErrorKind, what: &str) -> io::Error {
        let command = &self.command;
        let stdout = self.stdout();
        let stderr = self.stderr.text();
        io::Error::new(kind, format!("{command} {what}\nstdout: {stdout}\nstderr: {stderr}"))
    }

    fn kill(&mut self) {
        // After the child was reaped, its id may belong to another process.
        if matches!(self.child.try_wait(), Ok(None)) {
            kill_tree(self.child.id());
            let _ = self.child.wait();
        }
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.kill();
    }
}

/// Kills a process and its descendants. A process group would be simpler, but Ctrl-C would not
/// reach it.
fn kill_tree(process: u32) {
    // A stopped process neither starts nor reaps children, so their ids stay valid.
    let _ = signals::freeze(process);
    for child in children_of(process) {
        kill_tree(child);
        // A killed process holds its locks and ports until the kernel has freed its memory.
        let until = Instant::now() + EXIT_TIMEOUT;
        while !has_ended(child) && Instant::now() < until {
            std::thread::sleep(POLL_INTERVAL);
        }
    }
    let _ = signals::kill(process);
}

/// Returns whether all threads of a process have ended, even if its parent has not reaped it.
fn has_ended(process: u32) -> bool {
    let Ok(status) = fs::read_to_string(format!("/proc/{process}/status")) else { return true };
    status.contains("\nState:\tZ") && status.contains("\nThreads:\t1\n")
}

/// The ids of the child processes of `process`.
pub fn children_of(process: u32) -> impl Iterator<Item = u32> {
    let all = fs::read_dir("/proc").into_iter().flatten().flatten();
    all.filter_map(move |entry| {
        let id: u32 = entry.file_name().to_str()?.parse().ok()?;
        let stat = fs::read_to_string(entry.path().join("stat")).ok()?;
        let parent = stat.rsplit_once(") ")?.1.split(' ').nth(1)?;
        (parent.parse() == Ok(process)).then_some(id)
    })
}

/// Reads a pipe in a thread, so that the child never blocks on it.
#[derive(Debug)]
struct Capture {
    bytes: Arc<Mutex<Vec<u8>>>,
    reader: Option<JoinHandle<()>>,
}

impl Capture {
    fn of(pipe: Option<impl Read + Send + 'static>) -> Self {
        let bytes = Arc::<Mutex<Vec<u8>>>::default();
        let sink = Arc::clone(&bytes);
        let reader = pipe.map(|mut pipe| {
            std::thread::spawn(move || {
                let mut buffer = [0; 16 << 10];
                loop {
                    match pipe.read(&mut buffer) {
                        Ok(length @ 1..) => lock(&sink).extend_from_slice(&buffer[..length]),
                        Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                        _ => return,
                    }
                }
            })
        });
        Self { bytes, reader }
    }

    fn bytes(&self) -> MutexGuard<'_, Vec<u8>> {
        lock(&self.bytes)
    }

    fn text(&self) -> String {
        String::from_utf8_lossy(&self.bytes()).into_owned()
    }

    fn is_complete(&self) -> bool {
        self.reader.as_ref().is_none_or(JoinHandle::is_finished)
    }
}

fn lock(bytes: &Mutex<Vec<u8>>) -> MutexGuard<'_, Vec<u8>> {
    bytes.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression: a test killed a shell, and started a node again while the shell's node still had the journal's lock.
    #[test]
    fn descendants_have_ended_when_a_command_is_dropped() {
        let mut shell = Command::new("sh");
        // The child is slow to end, because the kernel must free 100 MB or more.
        let grow = "until grep -Eq 'VmRSS:.*[0-9]{6} kB' /proc/$!/status; do :; done";
        shell.args(["-c", &format!("dd if=/dev/zero of=/dev/null bs=256M & {grow}; echo child $!; wait")]);
        let mut running = shell.start().unwrap();
        let child = running.wait_for_line("child ").unwrap().parse().unwrap();
        assert!(!has_ended(child));
        drop(running);
        assert!(has_ended(child));
    }

    /// Regression: a test waited 17 minutes for a shell whose command never ended.
    #[test]
    fn timeout_kills_descendants_and_reports_output() {
        let mut shell = Command::new("sh");
        shell.args(["-c", "sleep 3600 & echo started $((6 * 7)); wait"]);
        let mut running = shell.start().unwrap();
        assert_eq!(running.wait_for_line("started ").unwrap(), "42");
        running.deadline = Duration::from_millis(10);
        let error = running.finish().unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
        let text = error.to_string();
        assert!(text.contains("sleep 3600") && text.contains("started 42"), "{text}");
        // The pipes close only if `sleep` was killed too.
        running.deadline = DEADLINE;
        assert_eq!(running.finish().unwrap().status.code(), None);
    }
}
