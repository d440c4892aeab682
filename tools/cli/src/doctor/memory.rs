//! Checks the memory: limits, huge pages, swap, shared memory, and kernel services that scan pages in the background.

use super::finding::Finding;
use super::host::{Host, chosen};
use super::{Plan, kernel};
use lockstep_journal::storage::DiskSpaceProbe;
use lockstep_node::descriptors;
use lockstep_runtime::process::mlock::may_lock_everything;

pub fn check(host: &Host, plan: &Plan, findings: &mut Vec<Finding>) {
    findings.push(lock_limit(host, plan));
    findings.push(open_files(host, plan));
    findings.push(huge_pages(host));
    findings.push(log_buffer_pages(host));
    findings.push(swap(host));
    findings.push(page_scanners(host));
    findings.push(shared_memory(host, plan));
}

fn lock_limit(host: &Host, plan: &Plan) -> Finding {
    const NAME: &str = "memory lock limit";
    let status = host.text("/proc/self/status").unwrap_or_default();
    if may_lock_everything(&status) {
        return Finding::pass(NAME, "none for this user (CAP_IPC_LOCK)");
    }
    match host.limit("Max locked memory") {
        None => Finding::unknown(NAME, "no /proc/self/limits"),
        Some(u64::MAX) => Finding::pass(NAME, "unlimited"),
        Some(limit) if limit >= plan.log_buffer_bytes.saturating_mul(2) => {
            Finding::pass(NAME, format!("{} MiB", limit >> 20))
        }
        Some(limit) => Finding::warn(
            NAME,
            format!("{} MiB: a log buffer of {} MiB cannot be locked", limit >> 20, plan.log_buffer_bytes >> 20),
            "ulimit -l unlimited (systemd: LimitMEMLOCK=infinity)",
        ),
    }
}

/// Checks the hard limit, because the node raises its soft limit at start-up.
fn open_files(host: &Host, plan: &Plan) -> Finding {
    const NAME: &str = "open files limit";
    let wanted = plan.open_files.sum();
    let remedy = format!("ulimit -Hn {wanted} (systemd: LimitNOFILE={wanted})");
    let Some(limit) = host.hard_limit("Max open files") else {
        return Finding::unknown(NAME, "no /proc/self/limits");
    };
    match descriptors::allocate(&plan.open_files, limit) {
        _ if limit >= wanted => Finding::pass(NAME, format!("{limit}; {wanted} are needed")),
        Ok(share) => Finding::warn(
            NAME,
            format!(
                "{limit}: at most {} connections will be served, and stream files are reopened repeatedly",
                share.connections_max
            ),
            remedy,
        ),
        Err(least) => Finding::fail(
            NAME,
            format!("{limit}, but start-up needs {least}, and {wanted} for all connections"),
            remedy,
        ),
    }
}

fn huge_pages(host: &Host) -> Finding {
    const NAME: &str = "transparent huge pages";
    const FILE: &str = "/sys/kernel/mm/transparent_hugepage/enabled";
    let text = host.text(FILE);
    match text.as_deref().and_then(chosen) {
        Some("always") => Finding::warn(
            NAME,
            "always: the kernel compacts and collapses pages under running threads",
            format!("echo madvise > {FILE}"),
        ),
        Some("never") => Finding::warn(
            NAME,
            "never: the state machine's tables use 4 KiB pages, and most accesses miss the TLB",
            format!("echo madvise > {FILE}"),
        ),
        Some(mode) => Finding::pass(NAME, mode),
        None => Finding::unknown(NAME, "not reported by the kernel"),
    }
}

/// The node collapses its log buffer into huge pages. This checks whether the host prevents that.
fn log_buffer_pages(host: &Host) -> Finding {
    const NAME: &str = "log buffer pages";
    const FILE: &str = "/sys/kernel/mm/transparent_hugepage/shmem_enabled";
    const COST: &str = "long journal writes take up to twice as long from small pages";
    let release = host.text("/proc/sys/kernel/osrelease").unwrap_or_default();
    let text = host.text(FILE);
    match (text.as_deref().and_then(chosen), kernel::numbers(&release)) {
        (None, _) | (_, None) => Finding::unknown(NAME, "not reported by the kernel"),
        (Some("deny"), _) => Finding::warn(
            NAME,
            format!("huge pages are denied for shmem: {COST}"),
            format!("echo never > {FILE} (or advise)"),
        ),
        (Some(_), Some(numbers)) if numbers < (6, 1) => Finding::warn(
            NAME,
            format!("kernels before 6.1 cannot collapse shmem pages: {COST}"),
            "install Linux 6.1 or newer",
        ),
        (Some(mode), _) => Finding::pass(NAME, format!("{mode}; the node collapses them at start-up regardless")),
    }
}

fn swap(host: &Host) -> Finding {
    const NAME: &str = "swap";
    match host.memory_bytes("SwapTotal") {
        None => Finding::unknown(NAME, "no /proc/meminfo"),
        Some(0) => Finding::pass(NAME, "none"),
        Some(bytes) => {
            Finding::warn(NAME, format!("{} MiB: a major page fault takes milliseconds", bytes >> 20), "swapoff -a")
        }
    }
}

/// DAMON and NUMA balancing unmap pages to sample accesses, which causes page faults in hot memory.
fn page_scanners(host: &Host) -> Finding {
    const NAME: &str = "page scanners";
    if host.number("/proc/sys/kernel/numa_balancing").is_some_and(|v| v != 0) {
        return Finding::warn(
            NAME,
            "NUMA balancing is on: it causes hinting faults on hot pages",
            "sysctl -w kernel.numa_balancing=0",
        );
    }
    let processes = host.processes();
    for (thread, remedy) in [
        ("kdamond", "echo N > /sys/module/damon_reclaim/parameters/enabled (and other users of DAMON)"),
        ("ksmd", "echo 0 > /sys/kernel/mm/ksm/run"),
    ] {
        let found = processes.iter().find(|p| p.starts_with(thread));
        let merging = thread != "ksmd" || host.number("/sys/kernel/mm/ksm/run") == Some(1);
        if let Some(found) = found.filter(|_| merging) {
            let message = format!("{found} is running: it occupies a core while it scans page tables");
            return Finding::warn(NAME, message, remedy);
        }
    }
    if !host.shows_all_processes() {
        return Finding::unknown(NAME, "cannot list the host's processes");
    }
    Finding::pass(NAME, "no DAMON, no KSM, no NUMA balancing")
}

fn shared_memory(host: &Host, plan: &Plan) -> Finding {
    const NAME: &str = "shared memory";
    let Some((directory, least)) = &plan.next_log_buffer else {
        return Finding::pass(NAME, "the running node has its log buffer");
    };
    let shown = directory.display();
    let free = match DiskSpaceProbe::open(directory).and_then(|probe| probe.read()) {
        Ok(usage) => usage.free,
        Err(error) => return Finding::unknown(NAME, format!("{error}; mount {shown}, or set `data.log_buffer`")),
    };
    // A tmpfs can be larger than the memory behind it.
    let free = free.min(host.memory_bytes("MemAvailable").unwrap_or(u64::MAX));
    let what =
        format!("{shown} has {} MiB free, and the log buffer takes {} MiB", free >> 20, plan.log_buffer_bytes >> 20);
    let remedy = format!("enlarge {shown} or free memory, or lower journal.log_buffer_bytes");
    if free > plan.log_buffer_bytes {
        Finding::pass(NAME, what)
    } else if free > *least {
        Finding::warn(NAME, format!("{what}: the node will use a smaller one"), remedy)
    } else {
        Finding::fail(NAME, format!("{what}, or at least {} MiB", least >> 20), remedy)
    }
}

#[cfg(test)]
mod tests {
    use super::super::finding::Status;
    use super::super::host::fake;
    use super::*;
    use std::path::PathBuf;

    fn plan() -> Plan {
        Plan {
            cores: vec![1],
            spins: true,
            busy_poll_us: Some(0),
            data: PathBuf::from("."),
            levels: lockstep_control::disk_space::Levels::new(&Default::default(), 64 << 20),
            log_buffer_bytes: 64 << 20,
            next_log_buffer: Some((std::env::temp_dir(), 4 << 20)),
            connections_max: 1000,
            open_files: descriptors::Requirement::new(1000, 100),
            interfaces: Vec::new(),
            bypass: Vec::new(),
            cluster: None,
            feed: None,
        }
    }

    #[test]
    fn compares_rlimits_with_configuration() {
        let open_files_of = |hard: u64| {
            let limits = format!("Max open files  256  {hard} files\n");
            let (_directory, host) = fake(&[("/proc/self/limits", &limits)]);
            open_files(&host, &plan()).status
        };
        assert_eq!(open_files_of(700), Status::Fail, "start-up would fail");
        assert_eq!(open_files_of(1_024), Status::Warn, "fewer connections");
        assert_eq!(open_files_of(4_096), Status::Pass, "start-up raises it");
        let limits = "Max open files  256  256 files\nMax locked memory  8388608 8388608 bytes\n";
        let (_directory, host) = fake(&[("/proc/self/limits", limits)]);
        assert_eq!(open_files(&host, &plan()).status, Status::Fail);
        assert_eq!(lock_limit(&host, &plan()).status, Status::Warn);
        let root = [("/proc/self/limits", limits), ("/proc/self/status", "CapEff:\t000001ffffffffff\n")];
        let (_directory, host) = fake(&root);
        assert_eq!(lock_limit(&host, &plan()).status, Status::Pass, "no limit applies to root");
        let limits = "Max open files  20000  20000 files\nMax locked memory  unlimited unlimited bytes\n";
        let (_directory, host) = fake(&[("/proc/self/limits", limits)]);
        assert_eq!(open_files(&host, &plan()).status, Status::Pass);
        assert_eq!(lock_limit(&host, &plan()).status, Status::Pass);
    }

    #[test]
    fn reports_log_buffer_without_huge_pages() {
        let of = |mode: &str, release: &str| {
            let (_directory, host) = fake(&[
                ("/sys/kernel/mm/transparent_hugepage/shmem_enabled", mode),
                ("/proc/sys/kernel/osrelease", release),
            ]);
            log_buffer_pages(&host).status
        };
        let never = "always within_size advise [never] deny force\n";
        assert_eq!(of(never, "6.18.44-fc\n"), Status::Pass);
        assert_eq!(of(never, "6.1.0\n"), Status::Pass);
        assert_eq!(of(never, "5.15.0-97-generic\n"), Status::Warn);
        let deny = "always within_size advise never [deny] force\n";
        assert_eq!(of(deny, "6.18.44\n"), Status::Warn);
        assert_eq!(of("", "6.18.44\n"), Status::Unknown);
        assert_eq!(of(never, ""), Status::Unknown);
    }

    #[test]
    fn huge_pages_swap_and_scanners() {
        let (_directory, host) = fake(&[
            ("/sys/kernel/mm/transparent_hugepage/enabled", "[always] madvise never"),
            ("/proc/meminfo", "SwapTotal: 2048 kB\nMemAvailable: 1024 kB"),
            ("/proc/77/comm", "kdamond.0"),
        ]);
        assert_eq!(huge_pages(&host).status, Status::Warn);
        for (mode, status) in [("always [madvise] never", Status::Pass), ("always madvise [never]", Status::Warn)] {
            let file = "/sys/kernel/mm/transparent_hugepage/enabled";
            let (_directory, host) = fake(&[(file, mode)]);
            assert_eq!(huge_pages(&host).status, status);
        }
        assert_eq!(swap(&host).status, Status::Warn);
        assert_eq!(page_scanners(&host).status, Status::Warn);
        assert_eq!(shared_memory(&host, &plan()).status, Status::Fail);
        let (_directory, host) = fake(&[("/proc/meminfo", "MemAvailable: 8192 kB")]);
        assert_eq!(shared_memory(&host, &plan()).status, Status::Warn, "the node halves its buffer");
    }
}
