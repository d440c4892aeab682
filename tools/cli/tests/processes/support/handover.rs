//! A node, a gateway whose process changes, and clients that check every response.

use crate::support::fixture::{Fixture, plan};
use crate::support::process::binary;
use crate::support::raw::{Raw, bid, cancel, user_ref_of};
use crate::support::wait::wait_until;
use crate::venue::VenueOptions;
use lockstep_runtime::counters::is_in_use;
use lockstep_runtime::process::signals;
use lockstep_test_venues::gateway::GatewayDir;
use lockstep_venue_runner::child::{Running, WithDeadline};
use lockstep_venue_runner::process::{VenueProcess, free_addresses};
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::thread::JoinHandle;

pub struct Rig {
    pub gateway: GatewayDir,
    /// Dropping it kills the node.
    pub venue: Option<VenueProcess>,
    pub fixture: Fixture,
}

impl Rig {
    /// The gateway is not started yet.
    pub fn new(sessions: u32) -> Self {
        Self::with_node_at(free_addresses(1).expect("a port")[0].to_string(), sessions)
    }

    pub fn with_node_at(listen: String, sessions: u32) -> Self {
        let (fixture, venue) = Fixture::serving(VenueOptions { sessions, listen, ..plan() });
        // No order becomes stale, however loaded the host is.
        let limits = "stale_after = \"60s\"\ngrace = \"120s\"";
        let gateway = GatewayDir::for_venue(&fixture.directory.path.join("gateway"), &fixture.directory, limits);
        let rig = Self { gateway: gateway.expect("a directory"), venue: Some(venue), fixture };
        rig.configure("");
        rig
    }

    /// Replaces the further lines of `[network]`. Clients send no heartbeats, and the first is idle until all have
    /// logged in.
    pub fn configure(&self, network: &str) {
        let text = fs::read_to_string(self.gateway.config()).expect("read");
        let (_, rest) = text.split_once("[gateway]").expect("the section");
        let address = self.gateway.address;
        let text = format!("[network]\nlisten = \"{address}\"\npeer_timeout = \"1h\"\n{network}\n[gateway]{rest}");
        fs::write(self.gateway.config(), text).expect("write");
    }

    /// Starts the first process, and waits until it follows the node.
    pub fn start(&self, command: Command) -> Running {
        let first = self.spawn(command, &self.gateway.config());
        self.gateway.await_leader().expect("a leader");
        first
    }

    /// Its output goes to a file, because its successors would keep a pipe open.
    pub fn spawn(&self, mut command: Command, config: &Path) -> Running {
        let before = self.log().len();
        let log = || {
            let file = fs::File::options().create(true).append(true).open(self.gateway.log());
            file.expect("the log")
        };
        command.args(["gateway", "--config"]).arg(config);
        let first = Running::spawn(command.stdin(Stdio::null()).stdout(log()).stderr(log()));
        let mut first = first.expect("a process");
        wait_until("the gateway listens", || {
            assert!(!first.has_ended().expect("wait"), "it has ended");
            self.log()[before..].contains("listening on")
        });
        first
    }

    pub fn log(&self) -> String {
        fs::read_to_string(self.gateway.log()).unwrap_or_default()
    }

    pub fn upgrade_command(&self) -> Command {
        let mut command = Command::new(binary());
        command.args(["gateway", "upgrade", "--config"]).arg(self.gateway.config());
        command
    }

    /// Upgrades to the same binary, and waits until the old process is gone. Returns the new one.
    #[track_caller]
    pub fn upgrade(&self) -> u32 {
        let printed = crate::support::process::succeed(&mut self.upgrade_command());
        print!("{printed}");
        let pid = self.await_one_process();
        assert!(printed.contains(&format!("process {pid} took over")), "{printed}");
        pid
    }

    /// Returns the error of an upgrade that fails and leaves the same single process.
    #[track_caller]
    pub fn failed_upgrade(&self, arguments: &[&str]) -> String {
        let before = self.processes();
        let output = self.upgrade_command().args(arguments).output_in_time().expect("an exit");
        assert_eq!(output.status.code(), Some(1), "{output:?}");
        assert_eq!(vec![self.await_one_process()], before);
        String::from_utf8_lossy(&output.stderr).into_owned()
    }

    /// An executable shell script.
    pub fn script(&self, name: &str, body: &str) -> String {
        let source = self.gateway.path.join("script");
        let path = self.gateway.path.join(name);
        fs::write(&source, format!("#!/bin/sh\n{body}\n")).expect("write");
        // A file that this process has written may still be open in a child of another test, and then cannot be
        // executed.
        crate::support::process::succeed(Command::new("cp").arg(source).arg(&path));
        fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).expect("chmod");
        path.display().to_string()
    }

    pub fn processes(&self) -> Vec<u32> {
        processes(&self.gateway)
    }

    #[track_caller]
    pub fn await_one_process(&self) -> u32 {
        let mut found = Vec::new();
        wait_until("exactly one gateway runs", || {
            found = self.processes();
            found.len() == 1
        });
        found[0]
    }

    pub fn kill_all(&self) {
        drop(EndGateways(&self.gateway));
    }

    pub fn log_in(&self, session: u32) -> Raw {
        Raw::logged_in(self.gateway.address, &self.fixture.directory, session, 0)
    }
}

/// The live gateway processes of this configuration.
fn processes(gateway: &GatewayDir) -> Vec<u32> {
    let config = gateway.config().display().to_string();
    let is_gateway = |pid: &u32| {
        let read = |file| fs::read_to_string(format!("/proc/{pid}/{file}")).unwrap_or_default();
        let line = read("cmdline");
        let is_other = ["reset-watcher\n", "gateway-parent\n", "unshare\n", "sh\n"].contains(&&*read("comm"));
        line.contains(&config) && !line.contains("\0upgrade\0") && !is_other
    };
    let entries = fs::read_dir("/proc").expect("/proc").flatten();
    entries.filter_map(|it| it.file_name().to_str()?.parse().ok()).filter(is_gateway).collect()
}

/// Kills a gateway and its successors when it is dropped.
pub struct EndGateways<'a>(pub &'a GatewayDir);

impl Drop for EndGateways<'_> {
    fn drop(&mut self) {
        wait_until("no gateway runs", || {
            let left = processes(self.0);
            left.iter().for_each(|&pid| drop(signals::kill(pid)));
            // A killed process loses its command line before its lock, which would refuse the next start.
            left.is_empty() && !is_in_use(&self.0.counters())
        });
    }
}

impl Drop for Rig {
    fn drop(&mut self) {
        self.kill_all();
        if std::thread::panicking() {
            let log = self.log();
            let lines = Vec::from_iter(log.lines().filter(|line| !line.contains(" = ")));
            eprintln!("{}", lines[lines.len().saturating_sub(30)..].join("\n"));
        }
    }
}

/// Each client enters and cancels an order. Exactly the two responses must follow, on the same connection.
pub fn trade(clients: &mut [Raw], user_ref: u32) {
    for client in &mut *clients {
        client.message(&bid(user_ref));
        client.message(&cancel(user_ref));
    }
    for client in clients {
        for letter in *b"AC" {
            let (_, response) = client.receive();
            assert_eq!((response[0], user_ref_of(&response)), (letter, Some(user_ref)));
        }
    }
}

/// A thread that trades without a break.
pub struct Load {
    rounds: Arc<AtomicU32>,
    stop: Arc<AtomicBool>,
    thread: JoinHandle<Vec<Raw>>,
}

impl Load {
    pub fn start(mut clients: Vec<Raw>) -> Self {
        let rounds = Arc::<AtomicU32>::default();
        let stop = Arc::<AtomicBool>::default();
        let done = Arc::clone(&rounds);
        let must_stop = Arc::clone(&stop);
        let thread = std::thread::spawn(move || {
            while !must_stop.load(Ordering::Relaxed) {
                trade(&mut clients, done.load(Ordering::Relaxed) + 1);
                done.fetch_add(1, Ordering::Relaxed);
            }
            clients
        });
        let load = Self { rounds, stop, thread };
        load.await_progress();
        load
    }

    /// Waits for a round that begins after this call.
    #[track_caller]
    pub fn await_progress(&self) {
        let wanted = self.rounds.load(Ordering::Relaxed) + 2;
        wait_until("the clients trade", || {
            assert!(!self.thread.is_finished(), "a client has failed");
            self.rounds.load(Ordering::Relaxed) >= wanted
        });
    }

    #[track_caller]
    pub fn finish(self) -> Vec<Raw> {
        self.await_progress();
        self.stop.store(true, Ordering::Relaxed);
        self.thread.join().expect("no client fails")
    }
}
