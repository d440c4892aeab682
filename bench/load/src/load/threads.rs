//! Measures the context switches, page faults and run queue time of the venue's threads during a
//! run, and the heap allocations of its process.
//!
//! The figures come from `/proc/PID/task`, read shortly before and right after the measured time. A pinned thread of a
//! venue in steady state has none of these. The generator's own process is measured in the same way.
//!
//! Two caveats: the kernel also counts a `sched_yield` as *involuntary* if another thread ran, and
//! the journal's thread yields while a write is in flight (policy `durable`). Allocations come from
//! the venue's counters, which are updated once per second, so some may be from the last second
//! before the run.

use crate::runner::table::{cells, report_table};
use lockstep_runtime::counters::{CounterId, read_counter};
use serde::Serialize;
use std::fmt;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

/// One thread's statistics for the measurement.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct ThreadCost {
    pub thread: u32,
    pub name: String,
    /// Cores on which it may run.
    pub cores: String,
    /// True if it may run on only one core.
    pub is_pinned: bool,
    pub voluntary_switches: u64,
    pub involuntary_switches: u64,
    pub minor_faults: u64,
    pub major_faults: u64,
    /// Time spent runnable in the run queue.
    pub waited_ns: u64,
    /// The core on which it ran last.
    pub core: u32,
    /// How often and how long it ran. For a worker, this is the time it took from other threads on
    /// its core.
    pub runs: u64,
    pub ran_ns: u64,
}

/// Statistics of the venue's threads.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct VenueThreads {
    pub threads: Vec<ThreadCost>,
    /// Number of allocations in the whole process. None without a metrics file.
    pub allocations: Option<u64>,
}

/// A thread's statistics from `/proc` at one point in time.
#[derive(Clone, PartialEq, Eq, Debug)]
struct ThreadSample {
    thread: u32,
    name: String,
    cores: String,
    voluntary: u64,
    involuntary: u64,
    minor: u64,
    major: u64,
    core: u32,
    schedule: Schedule,
}

/// The content of `/proc/PID/task/TID/schedstat`; zeros if the kernel keeps no such statistics.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
struct Schedule {
    ran_ns: u64,
    waited_ns: u64,
    runs: u64,
}

#[derive(Clone, Debug)]
struct ProcessSample {
    threads: Vec<ThreadSample>,
    allocations: Option<u64>,
}

/// The CPU time so far of the thread with this name, in ns.
pub fn cpu_time_ns(process: u32, name: &str) -> io::Result<u64> {
    let thread = threads_of(process)?.into_iter().find(|it| it.name == name);
    let ran_ns = thread.map(|it| it.schedule.ran_ns).filter(|ns| *ns > 0);
    ran_ns.ok_or_else(|| io::Error::other(format!("process {process} has no schedstat for a thread {name}")))
}

/// Samples the threads before and after the measurement.
#[derive(Debug)]
pub struct ThreadSampler {
    process: Option<u32>,
    counters: Option<PathBuf>,
    before: Option<ProcessSample>,
    after: Option<ProcessSample>,
}

impl ThreadSampler {
    /// Without a process it reads nothing.
    pub fn new(process: Option<u32>, counters: Option<&Path>) -> Self {
        Self { process, counters: counters.map(Path::to_owned), before: None, after: None }
    }

    /// Returns whether the first sample is still to be taken.
    #[inline]
    pub fn is_waiting(&self) -> bool {
        self.process.is_some() && self.before.is_none()
    }

    pub fn sample_before(&mut self) -> io::Result<()> {
        self.before = self.sample()?;
        Ok(())
    }

    pub fn sample_after(&mut self) -> io::Result<()> {
        self.after = self.sample()?;
        Ok(())
    }

    fn sample(&self) -> io::Result<Option<ProcessSample>> {
        let Some(process) = self.process else {
            return Ok(None);
        };
        let allocations = match &self.counters {
            Some(path) => Some(read_counter(path, CounterId::Allocations)?),
            None => None,
        };
        Ok(Some(ProcessSample { threads: threads_of(process)?, allocations }))
    }

    /// The difference between both samples. Threads that exited in between are omitted; new ones
    /// count from 0.
    pub fn finish(&self) -> Option<VenueThreads> {
        let before = self.before.as_ref()?;
        let after = self.after.as_ref()?;
        let was = |thread: u32| before.threads.iter().find(|sample| sample.thread == thread);
        let threads = after.threads.iter().map(|now| {
            let new = ThreadSample::new(now.thread);
            let was = was(now.thread).unwrap_or(&new);
            let then = was.schedule;
            let schedule = now.schedule;
            ThreadCost {
                thread: now.thread,
                name: now.name.clone(),
                cores: now.cores.clone(),
                is_pinned: now.cores.bytes().all(|byte| byte.is_ascii_digit()),
                voluntary_switches: now.voluntary.saturating_sub(was.voluntary),
                involuntary_switches: now.involuntary.saturating_sub(was.involuntary),
                minor_faults: now.minor.saturating_sub(was.minor),
                major_faults: now.major.saturating_sub(was.major),
                waited_ns: schedule.waited_ns.saturating_sub(then.waited_ns),
                core: now.core,
                runs: schedule.runs.saturating_sub(then.runs),
                ran_ns: schedule.ran_ns.saturating_sub(then.ran_ns),
            }
        });
        let allocations = after.allocations.zip(before.allocations);
        Some(VenueThreads {
            threads: threads.collect(),
            allocations: allocations.map(|(after, before)| after.saturating_sub(before)),
        })
    }
}

/// Name prefix of the venue's agent threads; the rest are workers. Workers avoid the agents' cores,
/// so on a two-core host they may appear to be pinned.
const AGENTS: &str = "agents-";

impl VenueThreads {
    /// Threads that may run on only one core. In steady state they have no context switches and no page faults.
    pub fn pinned(&self) -> impl Iterator<Item = &ThreadCost> {
        self.threads.iter().filter(|thread| thread.is_pinned)
    }

    /// The venue's worker threads that ran, most frequent first.
    pub fn workers(&self) -> Vec<&ThreadCost> {
        let is_worker = |thread: &&ThreadCost| !thread.name.starts_with(AGENTS) && thread.runs > 0;
        let mut workers: Vec<_> = self.threads.iter().filter(is_worker).collect();
        workers.sort_by_key(|thread| std::cmp::Reverse(thread.runs));
        workers
    }

    fn pinned_agents(&self) -> impl Iterator<Item = &ThreadCost> {
        self.pinned().filter(|thread| thread.name.starts_with(AGENTS))
    }
}

/// The pinned threads of this process.
pub(super) struct OwnThreads<'a>(pub(super) &'a VenueThreads);

impl fmt::Display for OwnThreads<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write_pinned(f, self.0.pinned())
    }
}

impl ThreadSample {
    /// A thread that has done nothing yet.
    fn new(thread: u32) -> Self {
        Self {
            thread,
            name: String::new(),
            cores: String::new(),
            voluntary: 0,
            involuntary: 0,
            minor: 0,
            major: 0,
            core: 0,
            schedule: Schedule::default(),
        }
    }
}

impl Schedule {
    fn parse(text: &str) -> Self {
        let mut fields = text.split_whitespace().map(|field| field.parse().ok());
        let mut next = || fields.next().flatten().unwrap_or(0);
        Self { ran_ns: next(), waited_ns: next(), runs: next() }
    }
}

fn threads_of(process: u32) -> io::Result<Vec<ThreadSample>> {
    let mut threads = Vec::new();
    for entry in fs::read_dir(format!("/proc/{process}/task"))? {
        let entry = entry?;
        let Some(thread) = entry.file_name().to_str().and_then(|id| id.parse().ok()) else {
            continue;
        };
        let directory = entry.path();
        let read = |name: &str| fs::read_to_string(directory.join(name));
        // A thread that has just exited is not one of the venue's agents.
        let (Ok(status), Ok(stat)) = (read("status"), read("stat")) else {
            continue;
        };
        // A kernel without scheduler statistics does not report waiting times.
        let schedule = read("schedstat").unwrap_or_default();
        threads.extend(parse(thread, &status, &stat, &schedule));
    }
    threads.sort_unstable_by_key(|sample| sample.thread);
    Ok(threads)
}

/// `None` if the files do not have the format in proc(5).
fn parse(thread: u32, status: &str, stat: &str, schedule: &str) -> Option<ThreadSample> {
    let field = |name: &str| {
        let line = status.lines().find_map(|line| line.strip_prefix(name))?;
        Some(line.strip_prefix(':')?.trim())
    };
    let count = |name: &str| field(name)?.parse().ok();
    // The name is in parentheses and may contain anything. The fields after it begin with the state.
    let after_name: Vec<&str> = stat.rsplit_once(')')?.1.split_whitespace().collect();
    let number = |index: usize| after_name.get(index)?.parse().ok();
    Some(ThreadSample {
        thread,
        name: field("Name")?.to_owned(),
        cores: field("Cpus_allowed_list")?.to_owned(),
        voluntary: count("voluntary_ctxt_switches")?,
        involuntary: count("nonvoluntary_ctxt_switches")?,
        minor: number(7)?,
        major: number(9)?,
        core: number(36).unwrap_or(0) as u32,
        schedule: Schedule::parse(schedule),
    })
}

fn write_pinned<'a>(f: &mut fmt::Formatter<'_>, threads: impl Iterator<Item = &'a ThreadCost>) -> fmt::Result {
    let mut threads = threads.peekable();
    if threads.peek().is_none() {
        return writeln!(f, "no thread is pinned");
    }
    let mut table = report_table([
        "pinned thread",
        "core",
        "voluntary switches",
        "involuntary",
        "minor faults",
        "major",
        "run queue µs",
    ]);
    for it in threads {
        table.row(cells![
            it.name,
            it.cores,
            it.voluntary_switches,
            it.involuntary_switches,
            it.minor_faults,
            it.major_faults,
            it.waited_ns / 1000
        ]);
    }
    write!(f, "{table}")
}

impl fmt::Display for VenueThreads {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write_pinned(f, self.pinned_agents())?;
        let mut table = report_table(["worker thread", "core", "runs", "total µs"]);
        for it in self.workers() {
            table.row(cells![it.name, it.core, it.runs, it.ran_ns / 1000]);
        }
        if self.workers().is_empty() {
            writeln!(f, "no worker thread ran")?;
        } else {
            write!(f, "{table}")?;
        }
        match self.allocations {
            Some(count) => write!(f, "heap allocations of the process: {count}"),
            None => write!(f, "heap allocations: not counted (use --counters)"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STATUS: &str = "Name:\tagents-0\nState:\tR (running)\nCpus_allowed:\t2\n\
        Cpus_allowed_list:\t1\nvoluntary_ctxt_switches:\t5\nnonvoluntary_ctxt_switches:\t7\n";
    const STAT: &str = "42 (ag) en (ts) R 1 2 3 0 -1 4194304 99 0 3 0 1 2 0 0 20 0 1 0";

    #[test]
    fn parses_proc_with_any_thread_name() {
        let sample = parse(42, STATUS, STAT, "1000 2500 9\n").expect("valid");
        assert_eq!((sample.voluntary, sample.involuntary), (5, 7));
        assert_eq!((sample.minor, sample.major), (99, 3));
        assert_eq!(sample.schedule.waited_ns, 2500);
        assert_eq!((sample.name.as_str(), sample.cores.as_str()), ("agents-0", "1"));
        assert_eq!(parse(42, STATUS, STAT, "").expect("valid").schedule.runs, 0);
        for (status, stat) in [("", STAT), (STATUS, ""), (STATUS, "42 (x) R 1 2")] {
            assert_eq!(parse(42, status, stat, ""), None);
        }
    }

    /// A thread that sleeps has context switches, and one that uses new memory has page faults. Both must be counted.
    #[test]
    fn counts_switches_and_page_faults() {
        let mut sampler = ThreadSampler::new(Some(std::process::id()), None);
        assert!(sampler.is_waiting());
        sampler.sample_before().expect("own process");
        assert!(!sampler.is_waiting());
        for _ in 0..20 {
            std::thread::sleep(std::time::Duration::from_micros(50));
        }
        // More than a thread's arena holds, so that the allocator cannot reuse memory that another test has touched.
        std::hint::black_box(vec![1_u8; 80 << 20]);
        sampler.sample_after().expect("own process");
        let report = sampler.finish().expect("two samples");
        let name = std::thread::current().name().unwrap_or_default().to_owned();
        let mine = report.threads.iter().find(|cost| name.starts_with(&cost.name)).expect("this thread");
        assert!(mine.voluntary_switches >= 20, "{report:?}");
        let is_counted = Path::new("/proc/self/schedstat").exists();
        assert_eq!(mine.runs >= 20, is_counted, "{report:?}");
        let is_named = report.to_string().contains(&format!("\n{}  ", mine.name));
        assert!(is_named || !is_counted, "{report}");
        // With huge pages there are fewer faults.
        assert!(mine.minor_faults >= 8, "{report:?}");
        assert_eq!(report.allocations, None);
    }

    #[test]
    fn samples_nothing_without_a_process() {
        let mut sampler = ThreadSampler::new(None, None);
        assert!(!sampler.is_waiting());
        sampler.sample_after().expect("nothing to read");
        assert!(sampler.finish().is_none());
    }
}
