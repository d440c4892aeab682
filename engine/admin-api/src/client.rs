//! A blocking client for the admin socket: sends one request and waits for its response.
#![expect(clippy::disallowed_methods, reason = "runs in the command-line tool")]

use super::frame::{FrameReader, RESPONSE_LENGTH_MAX, write_frame};
use super::protocol::{Command, Outcome, Problem, Reply, Request, UnexpectedReply};

use std::io::{self, Read, Write};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::sync::mpsc::sync_channel;
use std::time::{Duration, Instant};
use thiserror::Error;

/// Default response timeout. Only a large definition takes the node this long.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);
/// A connection takes longer only if the backlog of the listener is full.
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug, Error)]
pub enum ClientError {
    #[error("{}: no such socket; check that the node is running and that this is its socket", .0.display())]
    NoSocket(PathBuf),
    #[error("{}: connection refused; the node is not running", .0.display())]
    NotRunning(PathBuf),
    #[error("{}: permission denied; the configuration section `[admin]` lists the permitted users", .0.display())]
    Forbidden(PathBuf),
    /// The request was not sent completely, so the node cannot have executed it.
    #[error("{}: not sent, nothing was done: {error}", path.display())]
    NotSent { path: PathBuf, error: io::Error },
    /// The request was sent, but no response arrived.
    #[error("{}: the node received the request but did not respond: {error}", path.display())]
    NoResponse { path: PathBuf, error: io::Error },
    #[error("cannot decode the node's response: {0}")]
    InvalidResponse(String),
    /// The node refused the request.
    #[error("{}", .0.message)]
    Problem(Problem),
}

/// A connection to a node.
#[derive(Debug)]
pub struct AdminClient {
    stream: UnixStream,
    path: PathBuf,
    timeout: Duration,
    reader: FrameReader,
    last_id: u64,
}

impl AdminClient {
    pub fn connect(path: &Path) -> Result<Self, ClientError> {
        Self::connect_within(path, RESPONSE_TIMEOUT)
    }

    /// Connects. `timeout` applies to the connection attempt and to each request.
    pub fn connect_within(path: &Path, timeout: Duration) -> Result<Self, ClientError> {
        let failed = |error: io::Error| match error.kind() {
            io::ErrorKind::NotFound => ClientError::NoSocket(path.to_owned()),
            io::ErrorKind::ConnectionRefused => ClientError::NotRunning(path.to_owned()),
            io::ErrorKind::PermissionDenied => ClientError::Forbidden(path.to_owned()),
            _ => ClientError::NotSent { path: path.to_owned(), error },
        };
        Ok(Self {
            stream: connect_within(path, timeout).map_err(failed)?,
            path: path.to_owned(),
            timeout,
            reader: FrameReader::new(RESPONSE_LENGTH_MAX),
            last_id: 0,
        })
    }

    /// Replaces the connection, on which a late response may still arrive.
    pub(super) fn reconnect(&mut self) -> Result<(), ClientError> {
        *self = Self::connect_within(&self.path, self.timeout)?;
        Ok(())
    }

    pub fn socket(&self) -> &UnixStream {
        &self.stream
    }

    pub(super) fn timeout(&self) -> Duration {
        self.timeout
    }

    /// Sends a command and returns its reply. Fetches and joins all pages of a paginated list.
    pub fn execute(&mut self, command: Command, note: Option<&str>) -> Result<Reply, ClientError> {
        self.request(Request { note: note.map(str::to_owned), ..Request::new(command) })
    }

    /// Like [`Self::execute`], for a whole request.
    pub fn request(&mut self, mut request: Request) -> Result<Reply, ClientError> {
        let mut whole = self.exchange(&mut request)?;
        while request.after.is_some() {
            whole.append(self.exchange(&mut request)?);
        }
        Ok(whole)
    }

    /// Sends one request and returns its response. Sets `after` to the cursor of the next page.
    pub fn exchange(&mut self, request: &mut Request) -> Result<Reply, ClientError> {
        let deadline = Instant::now() + self.timeout;
        self.last_id += 1;
        request.id = self.last_id;
        let content = request.content();
        let mut frame = Vec::with_capacity(content.len() + 4);
        write_frame(&mut frame, &content);
        self.send(&frame, deadline).map_err(|error| ClientError::NotSent { path: self.path.clone(), error })?;
        let decode = request.command.declaration().decode_response;
        let response = decode(&self.read_frame(deadline)?).map_err(|e| ClientError::InvalidResponse(e.to_string()))?;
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
        T::try_from(self.execute(command, note)?).map_err(|e| ClientError::InvalidResponse(e.to_string()))
    }

    fn send(&mut self, mut frame: &[u8], deadline: Instant) -> io::Result<()> {
        while !frame.is_empty() {
            self.stream.set_write_timeout(Some(remaining(deadline)?))?;
            match self.stream.write(frame) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(length) => frame = &frame[length..],
                Err(error) if is_transient(&error) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    fn read_frame(&mut self, deadline: Instant) -> Result<Vec<u8>, ClientError> {
        let no_response = |error| ClientError::NoResponse { path: self.path.clone(), error };
        let mut bytes = [0; 16 << 10];
        loop {
            let frame = self.reader.next_frame().map_err(|e| ClientError::InvalidResponse(e.to_string()))?;
            if let Some(frame) = frame {
                return Ok(frame);
            }
            let remaining = remaining(deadline).map_err(no_response)?;
            self.stream.set_read_timeout(Some(remaining)).map_err(no_response)?;
            match self.stream.read(&mut bytes) {
                Ok(0) => return Err(no_response(io::ErrorKind::UnexpectedEof.into())),
                Ok(length) => self.reader.push(&bytes[..length]),
                Err(error) if is_transient(&error) => {}
                Err(error) => return Err(no_response(error)),
            }
        }
    }
}

/// The time remaining until the deadline, or `TimedOut` if it has passed.
fn remaining(deadline: Instant) -> io::Result<Duration> {
    let remaining = deadline.saturating_duration_since(Instant::now());
    if remaining.is_zero() {
        return Err(io::Error::new(io::ErrorKind::TimedOut, "timed out"));
    }
    Ok(remaining)
}

/// Returns whether the call can be retried after this error.
fn is_transient(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut | io::ErrorKind::Interrupted)
}

/// Whether a process listens on this socket, even if it is hung.
pub fn has_listener(path: &Path) -> bool {
    connect_within(path, PROBE_TIMEOUT).map_or_else(|error| error.kind() == io::ErrorKind::TimedOut, |_| true)
}

/// Connects on a separate thread, because `connect` blocks indefinitely if a hung node's listen
/// backlog is full.
pub fn connect_within(path: &Path, timeout: Duration) -> io::Result<UnixStream> {
    let (done, connected) = sync_channel(1);
    let path = path.to_owned();
    std::thread::Builder::new().name("connect".into()).spawn(move || {
        // The receiver is gone after a timeout.
        let _ = done.send(UnixStream::connect(path));
    })?;
    let timed_out = |_| io::Error::new(io::ErrorKind::TimedOut, "connect timed out");
    connected.recv_timeout(timeout).map_err(timed_out)?
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::assert_matches;
    use std::os::unix::net::UnixListener;

    /// Regression: a node hung, and `halt` blocked for a minute without reporting whether the
    /// request was delivered.
    #[test]
    fn times_out_on_unresponsive_node() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("s");
        let _listener = UnixListener::bind(&path).unwrap();
        let timeout = Duration::from_millis(20);
        let mut client = AdminClient::connect_within(&path, timeout).unwrap();
        let sent = client.execute(Command::ShowDay, None).unwrap_err();
        assert_matches!(sent, ClientError::NoResponse { .. }, "{sent}");
        // A request larger than the socket buffer cannot have been delivered completely.
        let note = "x".repeat(4 << 20);
        let stuck = client.execute(Command::ShowDay, Some(&note)).unwrap_err();
        assert_matches!(stuck, ClientError::NotSent { .. }, "{stuck}");
    }
}
