//! Runs an operator's commands as child processes of the new binary, and keeps the clients trading meanwhile.
//!
//! The clients share this thread, so nothing here may wait without trading: the wait would count as a pause of the
//! venue.

use crate::demo::DemoError;
use crate::demo::cluster::ClusterDemo;
use crate::demo::output::{Progress, log_line};
use lockstep_runtime::process::signals;
use lockstep_venue_runner::child::WithDeadline;
use lockstep_venue_runner::flow::Response;
use lockstep_venue_runner::process::VenueError;
use std::fs::{self, File, Permissions};
use std::io::Write;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};
use tempfile::TempDir;

/// Requests per second. Three nodes, a shadow, the gateway and the clients share the host.
pub const RATE_PER_S: u64 = 2_000;
/// The time between two runs of a command that is repeated.
pub const RETRY_INTERVAL: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The limit of one wait, which is that of a node's start during an upgrade.
const WAIT_MAX: Duration = Duration::from_secs(300);

/// A copy of a binary in a private temporary directory, which is removed on drop. A node refuses a binary on a path
/// that other users can change, as that of a source checkout often is.
pub struct NewBinary(TempDir);

impl NewBinary {
    pub fn install(binary: &Path) -> Result<Self, DemoError> {
        let install = || {
            let private = Permissions::from_mode(0o700);
            let this = Self(tempfile::Builder::new().prefix("lockstep-demo-").permissions(private.clone()).tempdir()?);
            fs::copy(binary, this.path())?;
            fs::set_permissions(this.path(), private)?;
            // A binary that is already leading would need no probation, so the copy gets another hash.
            let mut file = File::options().append(true).open(this.path())?;
            file.write_all(&[0])?;
            // A later writeback would delay the journals on the same disk.
            file.sync_all().map(|()| this)
        };
        let what = "cannot copy the binary to $TMPDIR,";
        install().map_err(|error| DemoError::Directory { what, path: std::env::temp_dir(), error })
    }

    fn path(&self) -> PathBuf {
        self.0.path().join("lockstep")
    }
}

/// Where a command runs. In production each is a machine; here it is a directory with a configuration file.
#[derive(Clone, Copy)]
pub enum Host {
    /// The node at this index.
    Node(usize),
    Gateway,
}

pub struct Operator {
    pub demo: ClusterDemo,
    binary: NewBinary,
    /// The responses to new orders since [`Self::end_step`].
    pub responses: Vec<Response>,
    /// The longest wait for a response in the earlier steps.
    pause: Duration,
    disconnects_before: u64,
    progress: Progress,
}

impl Operator {
    pub fn new(mut demo: ClusterDemo, binary: NewBinary) -> Self {
        let responses = demo.flow.take_responses();
        let disconnects_before = demo.flow.totals().disconnects;
        Self { demo, binary, responses, pause: Duration::ZERO, disconnects_before, progress: Progress::start() }
    }

    /// Logs `lockstep ARGUMENTS`, runs it, and logs its output.
    pub fn run(&mut self, host: Host, arguments: &str) -> Result<(), DemoError> {
        log_prompt(host, arguments);
        let result = self.execute(host, arguments);
        if let Ok(output) | Err(DemoError::Command { output, .. }) = &result {
            log_output(output);
        }
        result.map(drop)
    }

    pub fn run_on_leader(&mut self, arguments: &str) -> Result<(), DemoError> {
        let leader = self.demo.find_leader()?;
        self.run(Host::Node(leader), arguments)
    }

    /// Logs a file, and writes it on every node, because the leader may change before a command reads it.
    pub fn write_file(&self, name: &str, text: &str) -> Result<(), DemoError> {
        log_line(&format!("  $ cat {name}"));
        log_output(text);
        self.demo.venue.nodes.iter().try_for_each(|node| {
            let path = node.directory().join(name);
            fs::write(&path, text).map_err(|error| DemoError::Directory { what: "cannot write", path, error })
        })
    }

    /// Repeats a query until its output contains `wanted`, and logs only that run.
    pub fn await_output(&mut self, arguments: &str, wanted: &'static str) -> Result<(), DemoError> {
        let until = Instant::now() + WAIT_MAX;
        while Instant::now() < until {
            self.trade(RETRY_INTERVAL)?;
            let leader = Host::Node(self.demo.find_leader()?);
            let output = self.execute(leader, arguments)?;
            if output.contains(wanted) {
                log_prompt(leader, arguments);
                log_output(&output);
                return Ok(());
            }
        }
        Err(DemoError::Timeout { what: wanted, timeout: WAIT_MAX })
    }

    /// Waits until a client has received a reject in this step, which shows that a new limit is in force.
    pub fn await_reject(&mut self) -> Result<(), DemoError> {
        self.trade_until("a rejected order", |this| this.responses.iter().any(|response| response.is_rejected))
    }

    pub fn trade_until(&mut self, what: &'static str, mut is_done: impl FnMut(&Self) -> bool) -> Result<(), DemoError> {
        let until = Instant::now() + WAIT_MAX;
        while !is_done(self) {
            if Instant::now() >= until {
                return Err(DemoError::Timeout { what, timeout: WAIT_MAX });
            }
            self.trade(POLL_INTERVAL)?;
        }
        Ok(())
    }

    /// Fails if a client has been disconnected.
    pub fn trade(&mut self, duration: Duration) -> Result<(), DemoError> {
        let traded = self.demo.flow.trade(duration, RATE_PER_S, &mut |_| !signals::stop_requested());
        if signals::stop_requested() {
            return Err(DemoError::Interrupted);
        }
        traded.map_err(DemoError::of_clients)?;
        self.responses.extend(self.demo.flow.take_responses());
        self.progress.show(&self.demo.flow.totals());
        match self.disconnects() {
            0 => Ok(()),
            count => Err(DemoError::Disconnected(count)),
        }
    }

    /// Logs what the clients have received since the last call.
    pub fn end_step(&mut self) {
        let responses = std::mem::take(&mut self.responses);
        let rejected = responses.iter().filter(|response| response.is_rejected).count();
        let pause = longest_wait(&responses);
        self.pause = self.pause.max(pause);
        log_line(&format!(
            "  clients: {} orders accepted, {rejected} rejected; the slowest response took {} ms",
            responses.len() - rejected,
            pause.as_millis()
        ));
    }

    pub fn disconnects(&self) -> u64 {
        self.demo.flow.totals().disconnects - self.disconnects_before
    }

    /// The longest time for which a client has waited for the response to a new order.
    pub fn pause(&mut self) -> Duration {
        self.responses.extend(self.demo.flow.take_responses());
        self.pause.max(longest_wait(&self.responses))
    }

    /// Returns standard output followed by standard error.
    fn execute(&mut self, host: Host, arguments: &str) -> Result<String, DemoError> {
        let directory = match host {
            Host::Node(at) => self.demo.venue.nodes[at].directory(),
            Host::Gateway => self.demo.venue.gateway.directory(),
        };
        let mut command = Command::new(self.binary.path());
        // The command must find the configuration in its directory, and never that of a real venue.
        command.args(arguments.split(' ')).current_dir(directory).env_remove("LOCKSTEP_CONFIG");
        if !arguments.starts_with("upgrade") {
            // A busy host can exceed the default.
            command.args(["--timeout", "60s"]);
        }
        let what = "cannot execute the copy in $TMPDIR,";
        let mut child = command.start().map_err(|error| VenueError::File { what, path: self.binary.path(), error })?;
        // `finish` reports an error of `has_ended`.
        self.trade_until("the end of the command", |_| child.has_ended().unwrap_or(true))?;
        let ended = child.finish().map_err(VenueError::from)?;
        let output = String::from_utf8_lossy(&[ended.stdout, ended.stderr].concat()).into_owned();
        if ended.status.success() {
            return Ok(output);
        }
        Err(DemoError::Command { arguments: arguments.to_owned(), output })
    }
}

fn log_prompt(host: Host, arguments: &str) {
    let name = match host {
        Host::Node(at) => format!("node {}", at + 1),
        Host::Gateway => "gateway".to_owned(),
    };
    log_line(&format!("  {name} $ lockstep {arguments}"));
}

fn log_output(output: &str) {
    for line in output.lines() {
        log_line(format!("    {line}").trim_end());
    }
}

fn longest_wait(responses: &[Response]) -> Duration {
    responses.iter().map(|response| response.took).max().unwrap_or_default()
}
