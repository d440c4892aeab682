//! The new process's side of a handover. It must not read, write or shut down a socket before its commit has succeeded.

use super::channel::Channel;
use super::preflight::Upstream;
use super::{Control, RELEASE, check_release, reach};
use crate::{FILES, Host, Start, settings};
use lockstep_config::GatewayConfig;
use lockstep_gateway::handover::{Message, VERSIONS, decode_connections};
use lockstep_gateway::{Relay, State};
use lockstep_net::{Driver, Handover, Sockets};
use lockstep_runtime::fatal::{ExitCode, Fatal};
use lockstep_runtime::health::heartbeat_clock_ns;
use lockstep_runtime::housekeeping::AllocationCount;
use rustix::process::{Resource, getrlimit};
use std::io;
use std::net::{SocketAddr, TcpStream};
use std::os::fd::AsFd;
use std::os::unix::net::{UnixListener, UnixStream};
use std::os::unix::process::parent_id;
use std::time::{Duration, Instant};

/// How long a process whose commit failed waits for the old one to die, or to kill it.
const VERDICT_TIMEOUT: Duration = Duration::from_secs(5);
const VERDICT_POLL: Duration = Duration::from_millis(1);

/// The gateway that has started this process.
#[derive(Debug)]
pub struct Predecessor {
    channel: Channel,
    pid: u32,
}

impl Predecessor {
    /// # Errors
    /// If standard input is not a Unix socket.
    pub fn from_standard_input() -> Result<Self, Fatal> {
        let stream = io::stdin().as_fd().try_clone_to_owned().map(UnixStream::from);
        let stream = stream.and_then(|stream| stream.peer_addr().map(|_| stream));
        let what = "only a running gateway passes --successor; use `lockstep gateway upgrade`";
        Ok(Self { channel: Channel::new(stream.map_err(|_| Fatal::new(ExitCode::Usage, what))?), pid: parent_id() })
    }

    /// Whether the predecessor runs another binary than this process, as far as this one can tell.
    pub fn has_other_binary(&self) -> bool {
        !super::is_this_binary(format!("/proc/{}/exe", self.pid).as_ref())
    }

    /// Sends the reason for which this process cannot take over, which the operator's command prints.
    pub fn report(&self, failure: &Fatal) {
        let reason = failure.message.clone();
        let _ = self.channel.send(&Message::Failed { reason });
    }

    /// Returns a host that has begun, its control thread, and the address on which it listens.
    pub fn take_over(
        &self,
        config: &GatewayConfig,
        allocations: Option<AllocationCount>,
    ) -> Result<(Host, Control, SocketAddr), Fatal> {
        let failed = |error: io::Error| Fatal::new(ExitCode::Setup, format!("handover: {error}"));
        let (control_socket, listen, old_release, upstream) = self.introduce().map_err(failed)?;
        check_address(config.network.listen, listen)?;
        upstream.check(&settings(config)?)?;
        self.await_detachment().map_err(failed)?;
        let mut host = Host::prepare(config, allocations, Start::Successor)?;
        let control = Control::start(&host)?;
        self.grow_descriptor_table(&host);
        reach("prepared");
        let paused_at_ns = self.adopt(&mut host).map_err(failed)?;
        reach("adopted");
        self.commit().map_err(failed)?;
        reach("committed");
        let connections = host.driver.connections().live();
        host.begin();
        host.run_cycle();
        let pause_us = heartbeat_clock_ns().saturating_sub(paused_at_ns) / 1_000;
        let control_socket = control.rebind(control_socket);
        let _ = self.channel.send(&Message::Running { pause_us });
        tracing::info!(old_release, old_pid = self.pid, connections, pause_us, "took over");
        control.serve(control_socket, listen, self.channel.stream.try_clone().ok());
        Ok((host, control, listen))
    }

    fn introduce(&self) -> io::Result<(UnixListener, SocketAddr, String, Upstream)> {
        reach("started");
        self.channel.send(&Message::Hello {
            versions: VERSIONS,
            release: RELEASE.to_owned(),
            pid: std::process::id(),
        })?;
        let mut frame = self.channel.receive_known()?;
        if let Message::Prepare { release, .. } = &frame.message {
            check_release(release)?;
        }
        match (frame.message.clone(), frame.descriptors.pop()) {
            (Message::Prepare { version, release, listen, key_fingerprint, nodes }, Some(control))
                if (VERSIONS.min..=VERSIONS.max).contains(&version) =>
            {
                let upstream = Upstream { key_fingerprint, nodes };
                Ok((control.into(), listen, release, upstream))
            }
            _ => Err(frame.unexpected()),
        }
    }

    /// Until now, a refusal leaves the old process with its kernel bypass.
    fn await_detachment(&self) -> io::Result<()> {
        self.channel.send(&Message::Checked)?;
        let frame = self.channel.receive_known()?;
        match frame.message {
            Message::Detached => Ok(()),
            _ => Err(frame.unexpected()),
        }
    }

    /// Each doubling of the table waits for an RCU grace period in a process with threads, which would be most of the
    /// pause.
    fn grow_descriptor_table(&self, host: &Host) {
        let wanted = FILES + u64::from(host.settings.limits().connections_max);
        let limit = getrlimit(Resource::Nofile).current.unwrap_or(wanted);
        let highest = wanted.min(limit).saturating_sub(1) as i32;
        let _ = rustix::io::fcntl_dupfd_cloexec(&self.channel.stream, highest);
    }

    /// Receives sockets and state, and does all that can fail. Returns when the pause began.
    fn adopt(&self, host: &mut Host) -> io::Result<u64> {
        let seed = host.platform.random_id()?;
        self.channel.send(&Message::Ready)?;
        let mut connections = Vec::new();
        let (frame, paused_at_ns) = loop {
            let frame = self.channel.receive_known()?;
            match frame.message {
                Message::Connections { connections: records } => {
                    let sockets = frame.descriptors.into_iter().map(TcpStream::from);
                    let batch = decode_connections(&records, &frame.payload, sockets);
                    connections.extend(batch.map_err(io::Error::other)?);
                }
                Message::State { paused_at_ns } => break (frame, paused_at_ns),
                _ => return Err(frame.unexpected()),
            }
        };
        reach("received");
        let state = State::decode(&frame.payload)?;
        let elapsed = Duration::from_nanos(heartbeat_clock_ns().saturating_sub(paused_at_ns));
        let now_ns = host.platform.monotonic_ns();
        let relay = Relay::import(host.settings.clone(), seed, now_ns, &state, elapsed);
        host.relay = relay.map_err(io::Error::other)?;
        let listeners = frame.descriptors;
        host.driver.adopt(Sockets { listeners, connections }).map_err(io::Error::other)?;
        Ok(paused_at_ns)
    }

    fn commit(&self) -> io::Result<()> {
        let Err(error) = self.channel.send(&Message::Commit) else {
            return Ok(());
        };
        // It kills this process before it uses its sockets again. So if it is dead, the state is still current.
        let started = Instant::now();
        while parent_id() == self.pid {
            if started.elapsed() > VERDICT_TIMEOUT {
                return Err(error);
            }
            std::thread::sleep(VERDICT_POLL);
        }
        tracing::warn!("the old process died during the handover");
        Ok(())
    }
}

/// The listener is inherited, so its address cannot change. Port 0 matches any port.
fn check_address(configured: SocketAddr, inherited: SocketAddr) -> Result<(), Fatal> {
    if configured.ip() == inherited.ip() && [0, inherited.port()].contains(&configured.port()) {
        return Ok(());
    }
    let what = format!(
        "network.listen is {configured}, but the running gateway listens on {inherited}; restart it to change the address"
    );
    Err(Fatal::new(ExitCode::Configuration, what))
}
