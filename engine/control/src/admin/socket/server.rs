//! The server of the admin socket: connections, roles and frames on one thread, which never blocks.
//!
//! It executes one request at a time, so the commands of two operators never interleave. A client
//! that does not read its responses is served no further requests, and an idle one is disconnected.
//! Memory use is bounded.
#![expect(clippy::disallowed_methods, reason = "the simulator submits commands without a socket")]

use super::{command_log, os};
use crate::admin::context::CommandContext;
use crate::admin::context::forwarder::{Call, Ticket};
use crate::admin::context::restart_state::Restarter;
use crate::admin::identity::{identity, with_transfer_role};
use crate::admin::response;
use lockstep_admin_api::client::has_listener;
use lockstep_admin_api::frame::{FrameReader, REQUEST_LENGTH_MAX, write_frame};
use lockstep_admin_api::protocol::{Command, Envelope, Problem, ProblemCode, Request, VERSION};
use lockstep_config::{AdminConfig, Config, Peer, Role, SOCKET_PATH_MAX};
use lockstep_runtime::fatal::{ExitCode, Fatal};
use lockstep_runtime::sleeper::SharedInterests;
use std::collections::BTreeSet;
use std::fs;
use std::io::{self, Read, Write};
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileTypeExt, PermissionsExt};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Connection limit. When it is reached, a new connection evicts the one that has been idle
/// longest.
pub const CONNECTIONS_MAX: usize = 64;
/// Limit of connections accepted per iteration, so that existing ones are not starved.
const ACCEPTS_MAX: usize = 64;
/// A connection without a request for this time is closed.
const IDLE_MAX: Duration = Duration::from_secs(30);
/// The interval between checks that the socket's file still exists.
const CHECK_PERIOD: Duration = Duration::from_secs(1);
/// Size of one read from a connection.
const READ_BYTES: usize = 16 << 10;

#[derive(Debug)]
struct Connection {
    stream: UnixStream,
    peer: Peer,
    roles: BTreeSet<Role>,
    reader: FrameReader,
    out: Vec<u8>,
    sent: usize,
    /// True if nothing more is read. The connection is closed when `out` has been sent.
    ending: bool,
    last_active: Instant,
    /// The request that waits for the leader. Until it has a response, nothing more is read.
    forwarded: Option<Ticket>,
    /// Whether the last pass executed a request, so that `reader` may hold more.
    has_executed: bool,
}

/// The listener and its connections.
#[derive(Debug)]
pub struct AdminServer {
    listener: UnixListener,
    /// When the socket's file was last looked for.
    checked: Instant,
    path: PathBuf,
    access: AdminConfig,
    owner: u32,
    connections: Vec<Connection>,
    interests: SharedInterests,
    /// Executes `restart_node`, which only this socket accepts.
    pub restarter: Option<Arc<dyn Restarter>>,
}

/// Why a node runs without an admin socket.
#[derive(Debug, thiserror::Error)]
pub enum NotServed {
    #[error("admin socket: disabled by the configuration")]
    Disabled,
    #[error("admin socket {path}: longer than {SOCKET_PATH_MAX} bytes; set `admin.socket` to a shorter path")]
    PathTooLong { path: PathBuf },
}

fn setup(path: &Path, what: impl std::fmt::Display) -> Fatal {
    Fatal::new(ExitCode::Setup, format!("admin socket {}: {what}", path.display()))
}

impl AdminServer {
    /// The `[admin]` section, with the ids of its named groups on this host.
    pub fn access(config: &Config) -> Result<AdminConfig, Fatal> {
        let mut access = config.admin.clone();
        if access.enabled {
            let groups = fs::read_to_string("/etc/group").unwrap_or_default();
            let resolved = access.resolve_groups(&groups);
            resolved.map_err(|why| Fatal::new(ExitCode::Configuration, why.to_string()))?;
        }
        Ok(access)
    }

    /// Opens the configured socket. The inner `Err` is the reason why it is not served.
    pub fn bind(config: &Config) -> Result<Result<Self, NotServed>, Fatal> {
        let access = Self::access(config)?;
        let path = access.socket_path(&config.data.directory);
        if !access.enabled {
            return Ok(Err(NotServed::Disabled));
        }
        if path.as_os_str().len() > SOCKET_PATH_MAX {
            let what = NotServed::PathTooLong { path };
            return match access.socket {
                Some(_) => Err(Fatal::new(ExitCode::Configuration, what.to_string())),
                None => Ok(Err(what)),
            };
        }
        // The kernel lists a socket under the path with which it was bound, and a relative path
        // would be useless for discovery.
        let whole = std::path::absolute(&path).ok();
        let fits = |path: &PathBuf| path.as_os_str().len() <= SOCKET_PATH_MAX;
        let path = whole.filter(fits).unwrap_or(path);
        remove_stale(&path)?;
        Ok(Ok(Self {
            listener: listen(&path, &access).map_err(|e| setup(&path, e))?,
            checked: Instant::now(),
            path,
            access,
            owner: os::own_uid(),
            connections: Vec::with_capacity(CONNECTIONS_MAX),
            interests: SharedInterests::with_capacity(CONNECTIONS_MAX + 1),
            restarter: None,
        }))
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The sockets that this server waits for.
    pub fn interests(&self) -> SharedInterests {
        self.interests.clone()
    }

    /// Serves the sockets that became ready since the last call, and updates the poll interests.
    pub async fn serve(&mut self, context: &mut CommandContext) {
        for (i, connection) in self.connections.iter_mut().enumerate() {
            let is_ready = self.interests.get().is_ready(i) || connection.forwarded.is_some();
            if is_ready && !connection.serve(context).await {
                connection.ending = true;
                connection.forwarded = None;
                connection.out.clear();
                connection.sent = 0;
            }
        }
        let now = Instant::now();
        self.connections.retain(|c| !c.is_over(now));
        self.accept();
        self.restore_file(now);
        let mut interests = self.interests.get();
        interests.clear();
        for c in &self.connections {
            // `poll` ignores a negative descriptor. Unread input would wake the worker continuously.
            let descriptor = if c.forwarded.is_some() { -1 } else { c.stream.as_raw_fd() };
            // A socket is nearly always writable, so a connection with buffered requests is served again at once.
            interests.push(descriptor, c.sent < c.out.len() || c.has_executed);
        }
        interests.push(self.listener.as_raw_fd(), false);
    }

    /// Binds the socket again if its file was deleted, because no operator could reach this node any more.
    fn restore_file(&mut self, now: Instant) {
        if now.duration_since(self.checked) < CHECK_PERIOD {
            return;
        }
        self.checked = now;
        if matches!(self.path.try_exists(), Ok(false))
            && let Ok(listener) = listen(&self.path, &self.access)
        {
            tracing::warn!(path = %self.path.display(), "the admin socket was deleted, and is bound again");
            self.listener = listener;
        }
    }

    /// Frees a slot for a new connection with this role, because idle connections must not block an
    /// operator. Returns false if all existing connections have a higher role.
    fn free_slot(&mut self, role: Option<&Role>) -> bool {
        if self.connections.len() < CONNECTIONS_MAX {
            return true;
        }
        let connections = self.connections.iter().enumerate();
        let least = connections.min_by_key(|(_, c)| (c.roles.last(), c.last_active));
        match least {
            Some((at, connection)) if connection.roles.last() <= role => {
                self.connections.swap_remove(at);
                true
            }
            _ => false,
        }
    }

    fn accept(&mut self) {
        for _ in 0..ACCEPTS_MAX {
            // The error affects only this connection, or is transient. The next iteration retries.
            let Ok((stream, _)) = self.listener.accept() else {
                return;
            };
            let Ok(peer) = os::peer_of(&stream) else {
                continue;
            };
            if stream.set_nonblocking(true).is_err() {
                continue;
            }
            let roles = self.access.roles(&peer, self.owner);
            if !self.free_slot(roles.last()) {
                continue;
            }
            self.connections.push(Connection {
                stream,
                peer,
                roles,
                reader: FrameReader::new(REQUEST_LENGTH_MAX),
                out: Vec::new(),
                sent: 0,
                ending: false,
                last_active: Instant::now(),
                forwarded: None,
                has_executed: false,
            });
        }
    }
}

impl Drop for AdminServer {
    fn drop(&mut self) {
        // If this fails, the next start removes the file.
        let _ = fs::remove_file(&self.path);
    }
}

fn listen(path: &Path, access: &AdminConfig) -> io::Result<UnixListener> {
    let listener = UnixListener::bind(path)?;
    listener.set_nonblocking(true)?;
    // The user who connects is checked in any case. For a private socket, other users cannot even connect.
    let mode = if access.is_private() { 0o600 } else { 0o666 };
    fs::set_permissions(path, fs::Permissions::from_mode(mode))?;
    Ok(listener)
}

/// Removes a socket on which no process listens any more. Refuses to remove anything else.
fn remove_stale(path: &Path) -> Result<(), Fatal> {
    let Ok(found) = fs::symlink_metadata(path) else {
        return Ok(());
    };
    if !found.file_type().is_socket() {
        return Err(setup(path, "the path exists and is not a socket"));
    }
    if has_listener(path) {
        return Err(setup(path, "another process is listening on it"));
    }
    fs::remove_file(path).map_err(|e| setup(path, e))
}

impl Connection {
    fn is_over(&self, now: Instant) -> bool {
        let sent = self.sent == self.out.len();
        self.ending && sent || now.duration_since(self.last_active) > IDLE_MAX
    }

    /// Sends pending responses, then reads requests. Returns false if the connection is closed.
    /// Reads at most once and executes at most one request, so that the schedule and other connections are not starved.
    async fn serve(&mut self, context: &mut CommandContext) -> bool {
        self.has_executed = false;
        if !self.take_response() {
            return !os::has_hung_up(&self.stream);
        }
        if !self.send() {
            return false;
        }
        // Requests that were buffered while the peer was not reading.
        self.take_requests(context).await;
        if self.out.is_empty() && !self.ending && self.forwarded.is_none() && !self.has_executed {
            let mut bytes = [0; READ_BYTES];
            match self.stream.read(&mut bytes) {
                Ok(0) => return false,
                Ok(length) => self.reader.push(&bytes[..length]),
                Err(e) if is_transient(&e) => {}
                Err(_) => return false,
            }
            self.last_active = Instant::now();
            self.take_requests(context).await;
        }
        self.send()
    }

    /// Executes the next complete request, once all earlier responses have been sent.
    async fn take_requests(&mut self, context: &mut CommandContext) {
        while self.take_response() && !self.ending && self.send() && self.out.is_empty() && !self.has_executed {
            let content = match self.reader.next_frame() {
                Ok(Some(content)) => content,
                Ok(None) => return,
                Err(too_long) => {
                    let problem = Problem::new(ProblemCode::Malformed, too_long.to_string());
                    write_frame(&mut self.out, &response::error(0, problem));
                    self.ending = true;
                    return;
                }
            };
            // An operator who gave up and disconnected expects that nothing happens later.
            if os::has_hung_up(&self.stream) {
                self.ending = true;
                return;
            }
            match self.admit(&context.config, content) {
                Ok(call) => {
                    self.forwarded = Some(context.handle_call(call).await);
                    self.has_executed = true;
                }
                Err((id, problem)) => {
                    command_log::not_permitted(context, &self.peer, &problem);
                    write_frame(&mut self.out, &response::error(id, problem));
                }
            }
        }
    }

    /// Queues the response to the last request. Returns false if there is none yet.
    fn take_response(&mut self) -> bool {
        let Some(ticket) = &self.forwarded else {
            return true;
        };
        self.last_active = Instant::now();
        let Some(response) = ticket.take() else {
            return false;
        };
        write_frame(&mut self.out, &response);
        self.forwarded = None;
        true
    }

    /// Parses and authorises a request. One that this release cannot parse may be valid in a later one, and needs the
    /// highest role.
    fn admit(&self, config: &Config, content: Vec<u8>) -> Result<Call, (u64, Problem)> {
        let request = Request::parse(&content);
        let (id, role, note) = match &request {
            Ok(request) => (request.id, request.command.attributes().role, request.note.clone()),
            Err((id, problem)) => match Envelope::parse(&content) {
                // A version is refused by this node, so that the client falls back to one that this node serves.
                Some(envelope) if self.roles.contains(&Role::Operate) && (0..=VERSION).contains(&envelope.version) => {
                    (*id, Role::Operate, envelope.note)
                }
                _ => return Err((*id, problem.clone())),
            },
        };
        let Peer { uid, pid, .. } = self.peer;
        if !self.roles.contains(&role) && !self.roles.contains(&Role::Operate) {
            let what = format!("user {uid} is not permitted to run this command; see `[admin]` in the configuration");
            return Err((id, Problem::new(ProblemCode::NotPermitted, what)));
        }
        let names_binary = |it: &Request| matches!(it.command, Command::RestartNode(_));
        let owner = os::own_uid();
        if request.as_ref().is_ok_and(names_binary) && ![0, owner].contains(&uid) {
            let what = format!(
                "user {uid} is not permitted to name the binary that this node runs; only root and the node's user {owner} are"
            );
            return Err((id, Problem::new(ProblemCode::NotPermitted, what)));
        }
        let identity = identity(config, uid, pid, note.as_deref())
            .map_err(|what| (id, Problem::new(ProblemCode::Malformed, what.to_string())))?;
        let is_wallet = role == Role::Transfer && self.roles.contains(&role);
        Ok(Call { content, request, identity: if is_wallet { with_transfer_role(&identity) } else { identity } })
    }

    /// Sends pending bytes. Returns false if the connection is closed.
    fn send(&mut self) -> bool {
        while self.sent < self.out.len() {
            match self.stream.write(&self.out[self.sent..]) {
                Ok(0) => return false,
                Ok(length) => self.sent += length,
                Err(e) if is_transient(&e) => return true,
                Err(_) => return false,
            }
        }
        self.out.clear();
        self.sent = 0;
        true
    }
}

/// Returns whether the call can be repeated later.
fn is_transient(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::Interrupted)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(directory: &Path, more: &str) -> Config {
        let text = format!("[data]\ndirectory = {:?}\n[network]\nlisten = \"127.0.0.1:0\"\n{more}", directory);
        Config::parse(&text).unwrap()
    }

    #[test]
    fn replaces_only_a_stale_socket() {
        let directory = tempfile::tempdir().unwrap();
        let config = config(directory.path(), "");
        let path = config.admin.socket_path(directory.path());
        drop(UnixListener::bind(&path).unwrap());
        let server = AdminServer::bind(&config).unwrap().unwrap();
        let mode = fs::metadata(&path).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
        let taken = AdminServer::bind(&config).unwrap_err();
        assert!(taken.message.contains("another process"), "{taken}");
        drop(server);
        assert!(!path.exists(), "dropping the server removes the socket");
        fs::write(&path, "mine").unwrap();
        let refused = AdminServer::bind(&config).unwrap_err();
        assert!(refused.message.contains("not a socket"), "{refused}");
        assert_eq!(fs::read_to_string(&path).unwrap(), "mine");
    }

    /// Regression: after its socket's file was deleted, a node accepted no command until it was restarted.
    #[test]
    fn binds_a_deleted_socket_again() {
        let directory = tempfile::tempdir().unwrap();
        let mut server = AdminServer::bind(&config(directory.path(), "")).unwrap().unwrap();
        fs::remove_file(server.path()).unwrap();
        server.restore_file(Instant::now() + CHECK_PERIOD);
        let _client = UnixStream::connect(server.path()).unwrap();
        server.accept();
        assert_eq!(server.connections.len(), 1);
    }

    /// Regression: the list of a host's admin sockets had one at `/admin.sock`, because it was bound as
    /// `data/admin.sock`.
    #[test]
    fn binds_an_absolute_path() {
        let here = std::env::current_dir().unwrap();
        let directory = tempfile::tempdir_in(&here).unwrap();
        let relative = directory.path().strip_prefix(&here).unwrap();
        let server = AdminServer::bind(&config(relative, "")).unwrap().unwrap();
        assert_eq!(server.path(), directory.path().join("admin.sock"));
        assert!(UnixStream::connect(server.path()).is_ok());
    }

    /// A long path to the data directory must not prevent a start. A path that the configuration names must not be
    /// ignored.
    #[test]
    fn a_path_that_is_too_long_is_reported() {
        let directory = tempfile::tempdir().unwrap();
        let deep = directory.path().join("d".repeat(120));
        assert!(AdminServer::bind(&config(&deep, "")).unwrap().is_err());
        let section = format!("[admin]\nsocket = {deep:?}");
        let refused = AdminServer::bind(&config(directory.path(), &section)).unwrap_err();
        assert_eq!(refused.code, ExitCode::Configuration);
        let off = config(directory.path(), "[admin]\nenabled = false");
        assert!(AdminServer::bind(&off).unwrap().is_err());
    }

    /// The role `operate` must not become the right to run code as the node's user.
    #[test]
    fn only_root_and_the_owner_may_name_a_binary() {
        let directory = tempfile::tempdir().unwrap();
        let config = config(directory.path(), "");
        let admit = |uid| {
            let connection = Connection {
                stream: UnixStream::pair().unwrap().0,
                peer: Peer { uid, ..Peer::default() },
                roles: [Role::Operate].into(),
                reader: FrameReader::new(0),
                out: Vec::new(),
                sent: 0,
                ending: false,
                last_active: Instant::now(),
                forwarded: None,
                has_executed: false,
            };
            let restart = r#"{"binary":"/x","start_timeout_ms":1,"probation_ms":0}"#;
            let command = serde_json::from_str(restart).map(Command::RestartNode);
            connection.admit(&config, Request::new(command.unwrap()).content())
        };
        for uid in [0, os::own_uid()] {
            let command = admit(uid).unwrap().request.unwrap().command;
            assert!(!command.attributes().is_forwarded);
        }
        let denied = admit(os::own_uid() + 1).unwrap_err();
        assert_eq!(denied.1.code, ProblemCode::NotPermitted);
    }

    #[test]
    fn each_role_has_its_commands_and_only_an_operator_those_of_a_later_release() {
        let directory = tempfile::tempdir().unwrap();
        let config = config(directory.path(), "");
        let admit = |role, command: &str| {
            let connection = Connection {
                stream: UnixStream::pair().unwrap().0,
                peer: Peer::default(),
                roles: [role].into(),
                reader: FrameReader::new(0),
                out: Vec::new(),
                sent: 0,
                ending: false,
                last_active: Instant::now(),
                forwarded: None,
                has_executed: false,
            };
            let content = format!(r#"{{"version":0,"note":"why","command":{command}}}"#);
            connection.admit(&config, content.into_bytes())
        };
        let later = [r#""settle""#, r#"{"halt":{"segment":1}}"#, r#"{"halt":{"symbol":["A"]}}"#];
        for later in later {
            let call = admit(Role::Operate, later).unwrap();
            assert!(call.request.is_err() && call.identity.ends_with("): why"));
            assert!(admit(Role::View, later).is_err());
        }
        assert!(admit(Role::Operate, r#"{"halt":"#).is_err());
        let batch = r#"{"transfers":{"series":1,"first":"1","transfers":[]}}"#;
        let marks = |role| admit(role, batch).map(|call| call.identity.contains("(role transfer, uid ")).ok();
        assert_eq!([Role::View, Role::Transfer, Role::Operate].map(marks), [None, Some(true), Some(false)]);
        let deposit = r#"{"deposit":{"firm":1,"amount":"1","asset":"USD","id":"1"}}"#;
        for other in [deposit, r#""show_status""#, r#""close_day""#, r#""settle""#] {
            assert!(admit(Role::Transfer, other).is_err(), "{other}");
        }
        let denied = admit(Role::View, r#""close_day""#).unwrap_err();
        assert_eq!(denied.1.code, ProblemCode::NotPermitted);
    }
}
