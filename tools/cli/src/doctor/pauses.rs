//! Checks whether the host pauses a spinning thread while another one writes synchronously, as the journal does.

use super::finding::Finding;
use lockstep_bench::measure::pauses::{PauseMeter, Pauses};
use lockstep_bench::measure::thread::join;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::{Duration, Instant};

const NAME: &str = "host pauses";
/// Several periods of a CPU quota, whose default is 100 ms.
const DURATION: Duration = Duration::from_millis(500);

pub fn check(data: &Path, is_node_running: bool) -> Finding {
    if is_node_running {
        return Finding::unknown(NAME, "not measured while the node runs, because the writes would delay its journal");
    }
    let directory = super::disk::existing(data);
    match measure(&directory) {
        Ok(pauses) => finding(&pauses),
        Err(error) => Finding::unknown(NAME, format!("cannot write in {}: {error}", directory.display())),
    }
}

fn measure(directory: &Path) -> io::Result<Pauses> {
    // The file has no name, so nothing remains even if the process is killed.
    let file = tempfile::tempfile_in(directory)?;
    let until = Instant::now() + DURATION;
    std::thread::scope(|scope| {
        let writer = std::thread::Builder::new().spawn_scoped(scope, || -> io::Result<()> {
            while Instant::now() < until {
                file.write_all_at(&[1; 4096], 0)?;
                file.sync_data()?;
            }
            Ok(())
        })?;
        let mut meter = PauseMeter::start();
        while Instant::now() < until {
            meter.cycle();
        }
        join(writer).map(|()| meter.pauses)
    })
}

fn finding(pauses: &Pauses) -> Finding {
    if pauses.count > 0 {
        Finding::warn(
            NAME,
            format!("orders will stall: during synchronous writes, {pauses}"),
            "run on bare metal, or on dedicated cores without a CPU quota in the hypervisor or the container",
        )
    } else if pauses.run_queue_waits > 0 || pauses.observed_ns == 0 {
        // A pause is not visible while the thread is in the run queue.
        Finding::unknown(NAME, pauses.to_string())
    } else {
        Finding::pass(NAME, format!("{pauses} of synchronous writes"))
    }
}

#[cfg(test)]
mod tests {
    use super::super::finding::Status;
    use super::*;

    #[test]
    fn only_a_pause_is_a_warning() {
        let quiet = Pauses { observed_ns: 1, ..Pauses::default() };
        for (pauses, status) in [
            (quiet, Status::Pass),
            (Pauses { count: 1, run_queue_waits: 1, ..quiet }, Status::Warn),
            (Pauses { run_queue_waits: 1, ..quiet }, Status::Unknown),
            (Pauses::default(), Status::Unknown),
        ] {
            assert_eq!(finding(&pauses).status, status, "{pauses:?}");
        }
    }
}
