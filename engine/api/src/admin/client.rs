//! The client's side of the admin socket: sends one request and waits for its answer.
#![expect(clippy::disallowed_methods, reason = "runs in the command-line tool")]

use super::frame::{FrameReader, RESPONSE_LENGTH_MAX, write_frame};
use super::protocol::{Command, Outcome, Problem, Reply, Request, UnexpectedReply, VERSION};

use std::io::{self, Read, Write};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::sync::mpsc::sync_channel;
use std::time::{Duration, Instant};
use thiserror::Error;

/// Time limit for an answer if the caller sets none. Except for a large reload, the node never waits this long.
const ANSWER_PATIENCE: Duration = Duration::from_secs(60);

#[derive(Debug, Error)]
pub enum ClientError {
    #[error("{}: there is no socket; is the node running, and is this its socket?", .0.display())]
    NoSocket(PathBuf),
    #[error("{}: nobody listens; the node is not running", .0.display())]
    NotRunning(PathBuf),
    #[error("{}: permission denied; `[admin]` of the configuration lists who may connect", .0.display())]
    Forbidden(PathBuf),
    /// The node did not receive the whole request, so it cannot have carried out anything.
    #[error("{}: not sent, nothing was done: {error}", path.display())]
    NotSent { path: PathBuf, error: io::Error },
    /// The node received the request and did not answer.
    #[error("{}: the node received the request but did not answer: {error}", path.display())]
    NotAnswered { path: PathBuf, error: io::Error },
    #[error("the node's answer cannot be read: {0}")]
    Answer(String),
    /// The node refused the request.
    #[error("{}", .0.message)]
    Problem(Problem),
}

/// A connection to a node.
#[derive(Debug)]
pub struct AdminClient {
    stream: UnixStream,
    path: PathBuf,
    patience: Duration,
    reader: FrameReader,
    last_id: u64,
}

impl AdminClient {
    pub fn connect(path: &Path) -> Result<Self, ClientError> {
        Self::connect_within(path, ANSWER_PATIENCE)
    }

    /// Connects. The connection and each request may take at most `patience`.
    pub fn connect_within(path: &Path, patience: Duration) -> Result<Self, ClientError> {
        let failed = |error: io::Error| match error.kind() {
            io::ErrorKind::NotFound => ClientError::NoSocket(path.to_owned()),
            io::ErrorKind::ConnectionRefused => ClientError::NotRunning(path.to_owned()),
            io::ErrorKind::PermissionDenied => ClientError::Forbidden(path.to_owned()),
            _ => ClientError::NotSent {
                path: path.to_owned(),
                error,
            },
        };
        Ok(Self {
            stream: connect_within(path, patience).map_err(failed)?,
            path: path.to_owned(),
            patience,
            reader: FrameReader::new(RESPONSE_LENGTH_MAX),
            last_id: 0,
        })
    }

    /// Sends a command and returns its reply. For a paginated list, it requests all pages and joins them.
    pub fn execute(&mut self, command: Command, note: Option<&str>) -> Result<Reply, ClientError> {
        let mut request = Request {
            version: VERSION,
            id: 0,
            note: note.map(str::to_owned),
            command,
            after: None,
        };
        let mut whole = self.exchange(&mut request)?;
        while request.after.is_some() {
            whole.append(self.exchange(&mut request)?);
        }
        Ok(whole)
    }

    /// Sends one request and returns its response. Sets `after` to the cursor of the next page.
    fn exchange(&mut self, request: &mut Request) -> Result<Reply, ClientError> {
        let until = Instant::now() + self.patience;
        self.last_id += 1;
        request.id = self.last_id;
        let content = request.content();
        let mut frame = Vec::with_capacity(content.len() + 4);
        write_frame(&mut frame, &content);
        self.send(&frame, until)
            .map_err(|error| ClientError::NotSent {
                path: self.path.clone(),
                error,
            })?;
        let decode = request.command.declaration().decode_response;
        let response =
            decode(&self.read_frame(until)?).map_err(|e| ClientError::Answer(e.to_string()))?;
        request.after = response.next;
        match response.outcome {
            Outcome::Ok(reply) => Ok(reply),
            Outcome::Error(problem) => Err(ClientError::Problem(problem)),
        }
    }

    /// Like [`Self::execute`], for a caller that expects a reply of type `T`.
    pub fn ask<T: TryFrom<Reply, Error = UnexpectedReply>>(
        &mut self,
        command: Command,
        note: Option<&str>,
    ) -> Result<T, ClientError> {
        T::try_from(self.execute(command, note)?).map_err(|e| ClientError::Answer(e.to_string()))
    }

    fn send(&mut self, mut frame: &[u8], until: Instant) -> io::Result<()> {
        while !frame.is_empty() {
            self.stream.set_write_timeout(Some(left(until)?))?;
            match self.stream.write(frame) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(length) => frame = &frame[length..],
                Err(error) if is_passing(&error) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    fn read_frame(&mut self, until: Instant) -> Result<Vec<u8>, ClientError> {
        let not_answered = |error| ClientError::NotAnswered {
            path: self.path.clone(),
            error,
        };
        let mut bytes = [0; 16 << 10];
        loop {
            let frame = self
                .reader
                .next_frame()
                .map_err(|e| ClientError::Answer(e.to_string()))?;
            if let Some(frame) = frame {
                return Ok(frame);
            }
            let left = left(until).map_err(not_answered)?;
            self.stream
                .set_read_timeout(Some(left))
                .map_err(not_answered)?;
            match self.stream.read(&mut bytes) {
                Ok(0) => return Err(not_answered(io::ErrorKind::UnexpectedEof.into())),
                Ok(length) => self.reader.push(&bytes[..length]),
                Err(error) if is_passing(&error) => {}
                Err(error) => return Err(not_answered(error)),
            }
        }
    }
}

/// Time until an instant. An error if it has passed.
fn left(until: Instant) -> io::Result<Duration> {
    let left = until.saturating_duration_since(Instant::now());
    if left.is_zero() {
        return Err(io::Error::new(io::ErrorKind::TimedOut, "the time is up"));
    }
    Ok(left)
}

/// Returns whether the call can be repeated after this error.
fn is_passing(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut | io::ErrorKind::Interrupted
    )
}

/// Connects in a thread of its own. If a node hangs and its queue of connections is full, the kernel would wait for
/// ever.
fn connect_within(path: &Path, patience: Duration) -> io::Result<UnixStream> {
    let (done, connected) = sync_channel(1);
    let path = path.to_owned();
    std::thread::Builder::new()
        .name("connect".into())
        .spawn(move || {
            // If the time is up, there is no receiver any more.
            let _ = done.send(UnixStream::connect(path));
        })?;
    let too_late = |_| io::Error::new(io::ErrorKind::TimedOut, "the node takes no connection");
    connected.recv_timeout(patience).map_err(too_late)?
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::net::UnixListener;

    /// Story: a node hung, and the operator's halt command hung with it for a minute, without saying whether it had
    /// arrived.
    #[test]
    fn a_node_that_does_not_answer_is_reported_after_the_time_limit() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("s");
        let _listener = UnixListener::bind(&path).unwrap();
        let patience = Duration::from_millis(20);
        let mut client = AdminClient::connect_within(&path, patience).unwrap();
        let sent = client.execute(Command::ShowDay, None).unwrap_err();
        assert!(matches!(sent, ClientError::NotAnswered { .. }), "{sent}");
        // A request that does not fit into the socket's buffer cannot have arrived completely.
        let note = "x".repeat(4 << 20);
        let stuck = client.execute(Command::ShowDay, Some(&note)).unwrap_err();
        assert!(matches!(stuck, ClientError::NotSent { .. }), "{stuck}");
    }
}
