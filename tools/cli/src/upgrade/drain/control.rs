//! The control directory: `supervisor` takes upgrades, and each worker has a socket that is named by its process id.
//!
//! A connection carries one line of JSON in each direction. The directory's mode admits only root and the service's
//! user.

use super::Handler;
use lockstep_admin_api::client::connect_within;
use lockstep_runtime::fatal::{ExitCode, Fatal};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::fs::{self, DirBuilder, File, Permissions};
use std::io::{self, BufRead, BufReader, ErrorKind, Write};
use std::os::fd::AsRawFd;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use std::time::Duration;

const SUPERVISOR: &str = "supervisor";
/// The time limit for a connection, a request, and the write of a response.
const TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum State {
    Starting,
    Serving,
    Draining,
}

/// A worker's response.
#[derive(Debug, Serialize, Deserialize)]
pub struct Response<T> {
    pub pid: u32,
    pub release: String,
    pub state: State,
    pub connections: u64,
    pub result: T,
}

/// The responses of all workers, by process id.
pub struct Responses<T> {
    pub received: Vec<Response<T>>,
    /// Workers that run, but did not respond.
    pub failed: Vec<(u32, io::Error)>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct Upgrade {
    pub binary: PathBuf,
    pub timeout_ms: u64,
}

#[derive(Debug)]
pub struct Directory {
    path: PathBuf,
    file: File,
}

impl Directory {
    /// Creates or reuses the private control directory of the service whose state is at `state_file`.
    pub fn create(state_file: &Path) -> Result<Self, Fatal> {
        let path = state_file.with_added_extension("control");
        let create = || {
            match DirBuilder::new().mode(0o700).create(&path) {
                Err(error) if error.kind() != ErrorKind::AlreadyExists => return Err(error),
                _ => {}
            }
            let file = File::open(&path)?;
            // The directory's owner could make this process run any binary.
            let owner = file.metadata()?.uid();
            if owner != rustix::process::geteuid().as_raw() {
                return Err(io::Error::other(format!("it belongs to uid {owner}; remove it")));
            }
            file.set_permissions(Permissions::from_mode(0o700))?;
            Ok(file)
        };
        let file = create().map_err(|error| unusable(&path, &error))?;
        Ok(Self { path, file })
    }

    /// Opens the control directory of a running service, for an operator's command.
    pub fn open(state_file: &Path) -> Result<Self, Fatal> {
        let path = state_file.with_added_extension("control");
        let file = File::open(&path).map_err(|error| unreachable(&path, &error))?;
        Ok(Self { path, file })
    }

    /// A socket's address has at most 107 bytes, so the path leads through the descriptor.
    fn socket(&self, name: &str) -> PathBuf {
        format!("/proc/self/fd/{}/{name}", self.file.as_raw_fd()).into()
    }

    fn workers(&self) -> Vec<u32> {
        let entries = fs::read_dir(self.socket("")).into_iter().flatten().flatten();
        let mut pids = Vec::from_iter(entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok()));
        pids.sort_unstable();
        pids
    }

    /// Binds this process's socket, and removes the sockets of processes that have ended.
    pub(super) fn bind_worker(&self) -> Result<UnixListener, Fatal> {
        for socket in self.workers().iter().map(|pid| self.socket(&pid.to_string())) {
            if connect_within(&socket, TIMEOUT).is_err_and(|error| error.kind() == ErrorKind::ConnectionRefused) {
                let _ = fs::remove_file(socket);
            }
        }
        self.bind(&std::process::id().to_string())
    }

    pub(super) fn bind_supervisor(&self) -> Result<UnixListener, Fatal> {
        self.bind(SUPERVISOR)
    }

    fn bind(&self, name: &str) -> Result<UnixListener, Fatal> {
        let _ = fs::remove_file(self.socket(name));
        let listener = UnixListener::bind(self.socket(name)).and_then(|it| it.set_nonblocking(true).map(|()| it));
        listener.map_err(|error| unusable(&self.path, &error))
    }

    /// Sends `request` to every worker, including this process's own. Each may take `timeout`, and they do so
    /// concurrently.
    pub fn query<T: DeserializeOwned>(&self, request: &impl Serialize, timeout: Duration) -> Responses<T> {
        let send = |pid: u32| {
            let stream = connect_within(&self.socket(&pid.to_string()), timeout)?;
            write(&stream, request).map(|()| stream)
        };
        let mut responses = Responses { received: Vec::new(), failed: Vec::new() };
        // All requests are sent before the first response is awaited.
        let streams = Vec::from_iter(self.workers().into_iter().map(|pid| (pid, send(pid))));
        for (pid, stream) in streams {
            match stream.and_then(|stream| read_within(&stream, timeout)) {
                Ok(response) => responses.received.push(response),
                Err(error) if has_ended(&error) => {}
                Err(error) => responses.failed.push((pid, error)),
            }
        }
        responses
    }

    /// As [`Self::query`], for a command. It is an error if no worker runs.
    pub fn command<T: DeserializeOwned>(&self, request: &impl Serialize) -> Result<Responses<T>, Fatal> {
        let responses = self.query(request, TIMEOUT);
        if responses.received.is_empty() && responses.failed.is_empty() {
            return Err(unreachable(&self.path, &ErrorKind::ConnectionRefused.into()));
        }
        Ok(responses)
    }

    /// Returns the successor's process id.
    pub(super) fn upgrade(&self, request: &Upgrade) -> Result<u32, Fatal> {
        let stream = connect_within(&self.socket(SUPERVISOR), TIMEOUT).map_err(|it| unreachable(&self.path, &it))?;
        let timeout = Duration::from_millis(request.timeout_ms) + TIMEOUT;
        let result = write(&stream, request).and_then(|()| read_within::<Result<u32, String>>(&stream, timeout));
        match result {
            Ok(Ok(pid)) => Ok(pid),
            Ok(Err(reason)) => {
                Err(Fatal::new(ExitCode::CheckFailed, format!("the upgrade failed, and nothing has changed: {reason}")))
            }
            Err(error) => {
                let what = format!("the service did not report a result ({error}); check its `status`");
                Err(Fatal::new(ExitCode::Unconfirmed, what))
            }
        }
    }
}

impl<T> Responses<T> {
    /// Fails if a worker did not respond.
    pub fn check(&self) -> Result<(), Fatal> {
        if let Some((pid, error)) = self.failed.first() {
            return Err(Fatal::new(ExitCode::Unconfirmed, format!("process {pid} did not respond: {error}")));
        }
        Ok(())
    }
}

/// Responds on a new thread. If that cannot start, the client finds its connection closed.
pub(super) fn respond(stream: UnixStream, state: State, connections: u64, handler: Handler) {
    let _ = std::thread::Builder::new().name("control".to_owned()).spawn(move || {
        let result = handler(read(&stream)?, state);
        let release = env!("CARGO_PKG_VERSION").to_owned();
        write(&stream, &Response { pid: std::process::id(), release, state, connections, result })
    });
}

pub(super) fn read<T: DeserializeOwned>(stream: &UnixStream) -> io::Result<T> {
    read_within(stream, TIMEOUT)
}

fn read_within<T: DeserializeOwned>(stream: &UnixStream, timeout: Duration) -> io::Result<T> {
    stream.set_read_timeout(Some(timeout))?;
    let mut line = String::new();
    match BufReader::new(stream).read_line(&mut line) {
        Err(error) if error.kind() == ErrorKind::WouldBlock => Err(ErrorKind::TimedOut.into()),
        Err(error) => Err(error),
        // An incomplete line becomes `UnexpectedEof`.
        Ok(_) => Ok(serde_json::from_str(&line)?),
    }
}

pub(super) fn write(mut stream: &UnixStream, message: &impl Serialize) -> io::Result<()> {
    stream.set_write_timeout(Some(TIMEOUT))?;
    stream.write_all((serde_json::to_string(message)? + "\n").as_bytes())
}

fn has_ended(error: &io::Error) -> bool {
    use ErrorKind::{BrokenPipe, ConnectionRefused, ConnectionReset, NotFound, UnexpectedEof};
    matches!(error.kind(), NotFound | ConnectionRefused | ConnectionReset | BrokenPipe | UnexpectedEof)
}

fn unusable(path: &Path, error: &io::Error) -> Fatal {
    Fatal::new(ExitCode::Setup, format!("cannot use the control directory {path:?}, beside the state file: {error}"))
}

fn unreachable(path: &Path, error: &io::Error) -> Fatal {
    if error.kind() == ErrorKind::PermissionDenied {
        let what = format!("{path:?}: {error}; run the command as root or as the service's user");
        return Fatal::new(ExitCode::NotPermitted, what);
    }
    let what = format!("the service does not run ({path:?}: {error})");
    Fatal::new(ExitCode::NotRunning, what)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A supervisor or a draining worker may be of an earlier release.
    #[test]
    fn the_messages_are_frozen() {
        let upgrade = serde_json::to_string(&Upgrade { binary: "/new".into(), timeout_ms: 5 }).unwrap();
        assert_eq!(upgrade, r#"{"binary":"/new","timeout_ms":5}"#);
        let response = r#"{"pid":7,"release":"0.3.0","state":"draining","connections":2,"result":null}"#;
        let parsed: Response<()> = serde_json::from_str(&response.replace('{', r#"{"later":1,"#)).unwrap();
        assert_eq!(serde_json::to_string(&parsed).unwrap(), response);
        assert_eq!([super::super::READY, super::super::ACCEPT, super::super::DRAIN], *b"\0AD");
    }
}
