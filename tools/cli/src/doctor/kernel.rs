//! Kernel checks: version, io_uring, clock, virtualisation, cgroup CPU quota and NMI watchdog.

use super::finding::Finding;
use super::host::Host;
use lockstep_net::probe;
use std::path::Path;

/// The first version with deferred task work and everything else that the io_uring driver needs.
const KERNEL_MIN: (u32, u32) = (6, 1);

pub fn check(host: &Host, findings: &mut Vec<Finding>) {
    findings.push(version(host));
    findings.push(io_uring());
    findings.push(clock_source(host));
    findings.push(clock_synchronized(host));
    findings.push(virtualization(host));
    findings.push(cpu_quota(host));
    findings.push(watchdog(host));
}

fn version(host: &Host) -> Finding {
    let Some(release) = host.text("/proc/sys/kernel/osrelease") else {
        return Finding::unknown("kernel", "no /proc/sys/kernel/osrelease");
    };
    match numbers(&release) {
        Some(numbers) if numbers >= KERNEL_MIN => Finding::pass("kernel", release),
        Some(_) => Finding::warn(
            "kernel",
            format!("{release}: io_uring has no deferred task work, so the epoll driver will be used"),
            format!("install Linux {}.{} or newer", KERNEL_MIN.0, KERNEL_MIN.1),
        ),
        None => Finding::unknown("kernel", release),
    }
}

/// Major and minor number of a kernel's release.
pub(super) fn numbers(release: &str) -> Option<(u32, u32)> {
    let mut numbers = release.split(|c: char| !c.is_ascii_digit());
    Some((numbers.next()?.parse().ok()?, numbers.next()?.parse().ok()?))
}

fn io_uring() -> Finding {
    match probe().io_uring {
        Ok(()) => Finding::pass("io_uring", "a ring with the driver's flags can be set up"),
        Err(unsupported) => Finding::warn(
            "io_uring",
            format!("{}; the epoll driver will be used", unsupported.what()),
            unsupported.remedy(),
        ),
    }
}

fn clock_source(host: &Host) -> Finding {
    const DIRECTORY: &str = "/sys/devices/system/clocksource/clocksource0";
    match host.text(&format!("{DIRECTORY}/current_clocksource")).as_deref() {
        Some("tsc") => Finding::pass("clock source", "tsc: read without a system call"),
        Some(other) => Finding::warn(
            "clock source",
            format!("{other}: reading the clock may cost a system call per batch"),
            format!("echo tsc > {DIRECTORY}/current_clocksource (boot with tsc=reliable if refused)"),
        ),
        None => Finding::unknown("clock source", "not reported by the kernel"),
    }
}

/// The timestamps of batches are the venue's legal time, so the clock must be synchronised.
fn clock_synchronized(host: &Host) -> Finding {
    const DAEMONS: &[&str] = &["chronyd", "ntpd", "ntpsec", "ptp4l", "phc2sys", "systemd-timesyn"];
    let processes = host.processes();
    if processes.is_empty() {
        return Finding::unknown("clock discipline", "cannot list processes");
    }
    match DAEMONS.iter().find(|d| processes.iter().any(|p| p == *d)) {
        Some(daemon) => Finding::pass("clock discipline", format!("{daemon} is running")),
        None => Finding::warn(
            "clock discipline",
            "no NTP or PTP daemon is running: batch timestamps drift from UTC",
            "systemctl enable --now chronyd (or ptp4l with phc2sys)",
        ),
    }
}

fn virtualization(host: &Host) -> Finding {
    let Some(info) = host.text("/proc/cpuinfo") else {
        return Finding::unknown("virtualization", "no /proc/cpuinfo");
    };
    // Only x86 has the flag. The `Features` of an ARM processor are the same in a virtual machine.
    let flags = info.lines().find(|l| l.starts_with("flags"));
    match flags {
        Some(flags) if flags.split_whitespace().any(|f| f == "hypervisor") => Finding::warn(
            "virtualization",
            "a virtual machine: the hypervisor can deschedule a spinning vCPU at any time",
            "run on bare metal, or pin the vCPUs to dedicated cores; `lockstep bench jitter` measures the stalls",
        ),
        Some(_) => Finding::pass("virtualization", "no hypervisor detected"),
        None => Finding::unknown("virtualization", "no x86 CPU flags in /proc/cpuinfo"),
    }
}

fn cpu_quota(host: &Host) -> Finding {
    match find_cpu_quota(host) {
        Some((file, quota)) => Finding::fail(
            "cpu quota",
            format!("{quota} in {file}: a spinning thread is throttled when the quota is exhausted"),
            "run without a CPU limit (systemd: CPUQuota=; containers: no --cpus, use --cpuset-cpus)",
        ),
        None if host.exists("/sys/fs/cgroup") => Finding::pass("cpu quota", "none in this process's cgroups"),
        None => Finding::unknown("cpu quota", "cgroups are not mounted"),
    }
}

/// The file and the value of a quota of this process's cgroup (version 1 or 2), or of an ancestor.
fn find_cpu_quota(host: &Host) -> Option<(String, String)> {
    let cgroups = host.text("/proc/self/cgroup").unwrap_or_else(|| "0::/\n1:cpu:/".to_owned());
    for line in cgroups.lines() {
        // A line has the form `hierarchy:controllers:path`. Version 2 lists no controllers.
        let Some((_, rest)) = line.split_once(':') else { continue };
        let Some((controllers, group)) = rest.split_once(':') else { continue };
        let (mount, file) = if controllers.is_empty() {
            ("/sys/fs/cgroup", "cpu.max")
        } else if controllers.split(',').any(|name| name == "cpu") {
            ("/sys/fs/cgroup/cpu", "cpu.cfs_quota_us")
        } else {
            continue;
        };
        for group in Path::new(group.trim_start_matches('/')).ancestors() {
            let file = Path::new(mount).join(group).join(file).display().to_string();
            let Some(quota) = host.text(&file) else { continue };
            let is_unlimited = quota.starts_with("max") || quota.starts_with('-');
            if !is_unlimited {
                return Some((file, quota));
            }
        }
    }
    None
}

fn watchdog(host: &Host) -> Finding {
    match host.number("/proc/sys/kernel/nmi_watchdog") {
        Some(0) => Finding::pass("NMI watchdog", "off"),
        Some(_) => Finding::warn(
            "NMI watchdog",
            "on: it interrupts every core periodically",
            "sysctl -w kernel.nmi_watchdog=0",
        ),
        None => Finding::unknown("NMI watchdog", "not supported or not reported by this kernel"),
    }
}

#[cfg(test)]
mod tests {
    use super::super::finding::Status;
    use super::super::host::fake;
    use super::*;

    #[test]
    fn kernel_versions() {
        for (release, status) in [
            ("6.18.5", Status::Pass),
            ("6.1.0-13-amd64", Status::Pass),
            ("5.15.0", Status::Warn),
            ("strange", Status::Unknown),
        ] {
            let (_directory, host) = fake(&[("/proc/sys/kernel/osrelease", release)]);
            assert_eq!(version(&host).status, status, "{release}");
        }
    }

    #[test]
    fn reads_cgroup_v1_and_v2_quotas() {
        for (path, text, status) in [
            ("/sys/fs/cgroup/cpu.max", "max 100000", Status::Pass),
            ("/sys/fs/cgroup/cpu.max", "200000 100000", Status::Fail),
            ("/sys/fs/cgroup/cpu/cpu.cfs_quota_us", "-1", Status::Pass),
            ("/sys/fs/cgroup/cpu/cpu.cfs_quota_us", "5000", Status::Fail),
        ] {
            let (_directory, host) = fake(&[(path, text)]);
            assert_eq!(cpu_quota(&host).status, status, "{text}");
        }
    }

    /// Regression: only the root cgroup was read, so systemd's `CPUQuota=` passed.
    #[test]
    fn finds_the_quota_of_the_own_cgroup_and_of_its_ancestors() {
        for (cgroup, status) in [
            ("0::/slice/limited", Status::Fail),
            ("0::/slice/limited/child", Status::Fail),
            ("0::/slice/other", Status::Pass),
            ("5:cpuset:/\n4:cpu,cpuacct:/old\n0::/", Status::Fail),
        ] {
            let (_directory, host) = fake(&[
                ("/proc/self/cgroup", cgroup),
                ("/sys/fs/cgroup/slice/limited/cpu.max", "50000 100000"),
                ("/sys/fs/cgroup/slice/limited/child/cpu.max", "max 100000"),
                ("/sys/fs/cgroup/cpu/old/cpu.cfs_quota_us", "5000"),
            ]);
            assert_eq!(cpu_quota(&host).status, status, "{cgroup}");
        }
    }

    #[test]
    fn matches_hypervisor_flag_as_whole_word() {
        for (flags, status) in [
            ("flags : fpu hypervisor sse", Status::Warn),
            ("flags : fpu nohypervisors", Status::Pass),
            ("Features : fp asimd", Status::Unknown),
        ] {
            let (_directory, host) = fake(&[("/proc/cpuinfo", flags)]);
            assert_eq!(virtualization(&host).status, status);
        }
    }
}
