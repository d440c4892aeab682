//! Restarts a node with another binary, and runs the previous one again if that fails (decision 0105).
//!
//! ```text
//! node        checks the binary, takes its turn, stops, and executes its own binary as the supervisor   request.rs
//! supervisor  starts the new binary as its child; if that fails, executes its own binary as the node    supervisor.rs
//! new binary  in an upgrade, leads on probation before it is ready, and exits if it fails               probation.rs
//! ```
//! The process id never changes, so a restart works under every service manager. What a supervisor and a node of
//! different releases expect of each other is frozen: docs/reference/compatibility.md, "Restart".

mod back_out;
mod binary;
pub mod probation;
mod record;
pub mod releases;
mod request;
pub mod summary;
mod supervisor;

pub use binary::{Binary, shown};
pub use request::NodeRestarter;
pub use supervisor::MainProcess;

use crate::config_file::ConfigFile;
use lockstep_admin_api::protocol::RestartState;
use lockstep_config::{Config, SOCKET_PATH_MAX};
use lockstep_runtime::fatal::{ExitCode, Fatal};
use lockstep_runtime::process::signals;
use rustix::thread::{self, CapabilitySet, CpuSet};
use sd_notify::NotifyState;
use std::os::unix::net::UnixDatagram;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

/// If set, `serve` supervises the restart in the data directory's record.
const RESTART_VARIABLE: &str = "LOCKSTEP_RESTART";
/// Set for the child of a supervisor: [`PRIVILEGED`], or any other value.
const SUPERVISOR_VARIABLE: &str = "LOCKSTEP_SUPERVISOR";
/// The supervisor has capabilities that the node's user lacks, and starts only root's binaries.
const PRIVILEGED: &str = "privileged";
/// Set for the new binary, whose restart the supervisor concludes.
const CANDIDATE_VARIABLE: &str = "LOCKSTEP_CANDIDATE";
/// The exit code by which a node that has stopped cleanly requests the restart from its supervisor. No other process
/// sees it.
const RESTART_EXIT_CODE: i32 = 100;
/// The prefix of the notification in which a node passes its fatal error to its supervisor.
const FAILURE_PREFIX: &str = "X_LOCKSTEP_FAILURE=";
/// The prefix of the notification that extends the start timeout (sd_notify(3)).
const EXTEND_PREFIX: &str = "EXTEND_TIMEOUT_USEC=";

/// How this process was started, as far as the next binary must be started in the same way.
#[derive(Clone, Debug)]
pub struct Launch {
    config: PathBuf,
    /// It applies to the node that this process starts first, and not to a restart.
    accepts_clock: bool,
    ends_with_parent: bool,
    /// The cores of the main thread before it left those of the pinned agents.
    cores: Option<CpuSet>,
}

impl Launch {
    /// Call it on the main thread, before any other thread starts.
    pub fn new(config: PathBuf, accepts_clock: bool, ends_with_parent: bool) -> Self {
        // The kernel names a process after the last component of the path that was executed.
        if thread::name().is_ok_and(|name| name.as_c_str() == binary::PROCESS_NAME) {
            let _ = thread::set_name(c"lockstep");
        }
        Self { config, accepts_clock, ends_with_parent, cores: thread::sched_getaffinity(None).ok() }
    }

    /// Supervises a restart, if this process was executed for that. `None`: it is to be a node.
    pub fn supervise_restart(&self) -> Option<Result<(), Fatal>> {
        std::env::var_os(RESTART_VARIABLE)?;
        let file = ConfigFile::at(self.config.clone());
        let supervise = || {
            self.install_signals()?;
            supervisor::restart(self, &file.data_directory()?, &file.admin_socket()?)
        };
        Some(supervise())
    }

    /// Runs the previous binary instead of this one, if this one was backed out on this node. The service manager may
    /// still name it. `None`: this process is to be a node.
    pub fn supervise_back_out(&self, config: &Config) -> Option<Result<(), Fatal>> {
        let data = &config.data.directory;
        if is_supervised() {
            return None;
        }
        let restart = record::read(data).ok()?;
        if !back_out::has_replaced_this_binary(&restart) {
            return match back_out::refuse_unfinished(data, &restart) {
                Ok(()) => None,
                Err(refusal) => Some(Err(refusal)),
            };
        }
        match back_out::arm_again_without_floor(data, &restart) {
            Ok(true) => return None,
            Ok(false) => {}
            Err(why) => return Some(Err(Fatal::new(ExitCode::Io, format!("cannot continue the back-out: {why}")))),
        }
        let socket = config.admin.socket_path(data);
        let supervise = || {
            self.install_signals()?;
            match restart.state {
                RestartState::Starting => supervisor::restart(self, data, &socket),
                _ => supervisor::start_previous(self, &restart, data, &socket),
            }
        };
        Some(supervise())
    }

    /// Runs the node as a child if it will drop capabilities that the next binary needs and `execve` would not restore.
    /// `None`: this process is to be the node.
    pub fn supervise_for_capabilities(&self, config: &Config) -> Option<Result<(), Fatal>> {
        let socket = config.admin.socket_path(&config.data.directory);
        let can_restart = config.admin.enabled
            && socket.as_os_str().len() <= SOCKET_PATH_MAX
            && socket.parent().is_some_and(|parent| parent.is_dir());
        // Root regains them, and so does a binary with file capabilities.
        let is_lost = if rustix::process::geteuid().is_root() {
            thread::no_new_privs().unwrap_or(false)
        } else {
            thread::capability_is_in_ambient_set(CapabilitySet::NET_ADMIN).unwrap_or(false)
        };
        let is_needed = config.wants_bypass() && is_lost && can_restart && !is_supervised();
        is_needed.then(|| {
            self.install_signals()?;
            supervisor::start(self, &socket)
        })
    }

    pub fn install_signals(&self) -> Result<(), Fatal> {
        signals::install().map_err(setup_fatal("signal handlers"))?;
        if self.ends_with_parent {
            signals::end_with_parent().map_err(setup_fatal("--end-with-parent"))?;
            // No signal comes for a supervisor that has died before, but its socket is closed.
            if let Some(socket) = supervisor_socket() {
                let connected = UnixDatagram::unbound().and_then(|it| it.connect(socket));
                connected.map_err(setup_fatal("the supervisor of this node has exited"))?;
            }
        }
        Ok(())
    }

    /// `binary serve …`, without the variables of this process's own role.
    fn serve(&self, binary: &Binary, ends_with_parent: bool) -> std::io::Result<Command> {
        let mut command = binary.command()?;
        command.args(["serve", "--config"]).arg(&self.config);
        command.args(ends_with_parent.then_some("--end-with-parent"));
        for variable in [RESTART_VARIABLE, SUPERVISOR_VARIABLE, CANDIDATE_VARIABLE] {
            command.env_remove(variable);
        }
        Ok(command)
    }

    /// Replaces this process by `binary`, as a node or as the supervisor of a restart. Returns only if that fails.
    fn execute(&self, binary: std::io::Result<Binary>, supervises: bool) -> Fatal {
        if let Some(cores) = &self.cores {
            // It fails only if all of them were taken away, and then the kernel has chosen others.
            let _ = thread::sched_setaffinity(None, cores);
        }
        let command = binary.and_then(|binary| self.serve(&binary, self.ends_with_parent));
        let error = match command {
            Ok(mut command) => command.envs(supervises.then_some((RESTART_VARIABLE, "1"))).exec(),
            Err(error) => error,
        };
        setup_fatal("restart: cannot execute the binary that ran last")(error)
    }

    /// Continues a restart once the node has stopped cleanly. Returns only if that fails.
    pub fn restart(&self) -> Fatal {
        if is_supervised() {
            std::process::exit(RESTART_EXIT_CODE);
        }
        self.execute(Binary::running(), true)
    }
}

fn is_supervised() -> bool {
    std::env::var_os(SUPERVISOR_VARIABLE).is_some()
}

fn supervisor_socket() -> Option<std::ffi::OsString> {
    std::env::var_os("NOTIFY_SOCKET").filter(|_| is_supervised())
}

/// Passes the reason why this node ends to its supervisor, which passes it to the operator who requested the restart.
pub fn report_failure(fatal: &Fatal) {
    notify_supervisor(&format!("{FAILURE_PREFIX}{}", fatal.message.replace('\n', " ")));
}

/// Asks the supervisor not to kill this node within `time`, although it is not ready.
fn extend_start_timeout(time: Duration) {
    notify_supervisor(&format!("{EXTEND_PREFIX}{}", time.as_micros()));
}

fn notify_supervisor(line: &str) {
    if let Some(Ok(mut notifier)) = supervisor_socket().map(|it| lockstep_node::health::Notifier::new(&it)) {
        notifier.send(&NotifyState::Custom(line));
    }
}

fn setup_fatal(what: &'static str) -> impl Fn(std::io::Error) -> Fatal {
    move |error| Fatal::new(ExitCode::Setup, format!("{what}: {error}"))
}
