//! `admin capture`: writes the packets of connections with kernel bypass to a file, because tcpdump cannot see them.

use super::connection::NodeConnection;
use crate::output::{print_error, printed, write_code};
use clap::Args;
use lockstep_admin_api::protocol::{Command, PacketsView};
use lockstep_runtime::fatal::{ExitCode, Fatal};
use std::fs::OpenOptions;
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// The node buffers up to 1 MiB of packets between two requests.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Args)]
pub struct CaptureArguments {
    /// The pcap file to write; `-` for standard output, for example for `tcpdump -r -`
    #[arg(long, value_name = "PATH")]
    out: PathBuf,
    /// Stop after this time [default: when interrupted]
    #[arg(long, value_name = "DURATION", value_parser = crate::timeout::parse_timeout)]
    duration: Option<Duration>,
}

impl CaptureArguments {
    pub fn run(&self, connection: &mut NodeConnection<'_>) -> Result<(), Fatal> {
        // Query before creating the file, so that an error leaves no empty file.
        let first: PacketsView = connection.view(Command::CapturePackets)?;
        if self.out == Path::new("-") {
            return self.copy(first, connection, &mut io::stdout().lock(), printed);
        }
        let failed = |error: io::Error| {
            let what = format!("{}: {error}", self.out.display());
            Fatal::new(write_code(&error), what)
        };
        let mut open = OpenOptions::new();
        // The packets contain client orders, so only the owner may read the file.
        open.write(true).create(true).truncate(true).mode(0o600);
        let mut file = open.open(&self.out).map_err(failed)?;
        self.copy(first, connection, &mut file, |result| result.map_err(failed))
    }

    fn copy(
        &self,
        mut view: PacketsView,
        connection: &mut NodeConnection<'_>,
        out: &mut dyn Write,
        check: impl Fn(io::Result<()>) -> Result<(), Fatal>,
    ) -> Result<(), Fatal> {
        let began = Instant::now();
        check(out.write_all(&lockstep_xdp::pcap_header()))?;
        let mut is_last = false;
        loop {
            let packets = hex::decode(&view.packets).map_err(|_| {
                let what = "cannot decode the node's response: `packets` is not hexadecimal";
                Fatal::new(ExitCode::CheckFailed, what)
            })?;
            // Flush whole records, so that an interrupted capture leaves a valid file.
            check(out.write_all(&packets).and_then(|()| out.flush()))?;
            if view.missed > 0 {
                print_error(format_args!("{} packets dropped: the capture buffer was full", view.missed));
            }
            if is_last {
                return Ok(());
            }
            std::thread::sleep(POLL_INTERVAL);
            is_last = self.duration.is_some_and(|duration| began.elapsed() >= duration);
            view = connection.view(Command::CapturePackets)?;
        }
    }
}
