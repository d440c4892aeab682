//! CPU checks: frequency governor, C-states and scheduler autogroup.

use super::Plan;
use super::finding::Finding;
use super::host::Host;
use crate::tuning::settings::{WAKE_UP_US_MAX, idle_command};
use crate::tuning::topology::CPU;

pub fn check(host: &Host, plan: &Plan, findings: &mut Vec<Finding>) {
    findings.push(governor(host, plan));
    findings.push(sleep_states(host, plan));
    findings.push(autogroup(host));
}

/// The cores to check: those of the thread layout, or all.
fn cores(host: &Host, plan: &Plan) -> Vec<u32> {
    if plan.cores.is_empty() { host.cores(&format!("{CPU}/online")).unwrap_or_default() } else { plan.cores.clone() }
}

fn governor(host: &Host, plan: &Plan) -> Finding {
    const NAME: &str = "frequency governor";
    let file = |core: &u32| format!("{CPU}/cpu{core}/cpufreq/scaling_governor");
    let cores = cores(host, plan);
    let known: Vec<(u32, String)> = cores.iter().filter_map(|c| Some((*c, host.text(&file(c))?))).collect();
    if known.is_empty() {
        return Finding::unknown(NAME, "cpufreq is not available (usual in virtual machines)");
    }
    match known.iter().find(|(_, g)| g != "performance") {
        None if known.len() < cores.len() => {
            Finding::unknown(NAME, format!("only {} of {} cores report their governor", known.len(), cores.len()))
        }
        None => Finding::pass(NAME, "performance"),
        Some((core, governor)) => Finding::warn(
            NAME,
            format!("core {core} uses the {governor} governor: its frequency varies with load"),
            "cpupower frequency-set --governor performance",
        ),
    }
}

fn sleep_states(host: &Host, plan: &Plan) -> Finding {
    const NAME: &str = "C-states";
    let cores = cores(host, plan);
    let mut seen = false;
    let mut unreadable = None;
    for core in &cores {
        let directory = format!("{CPU}/cpu{core}/cpuidle");
        for state in host.names(&directory) {
            let read = |name: &str| host.number(&format!("{directory}/{state}/{name}"));
            let Some(latency_us) = read("latency") else {
                continue;
            };
            seen = true;
            if latency_us > WAKE_UP_US_MAX && read("disable").is_none() {
                unreadable = Some(format!("{directory}/{state}/disable"));
            }
            if latency_us > WAKE_UP_US_MAX && read("disable") == Some(0) {
                return Finding::warn(
                    NAME,
                    format!(
                        "core {core} has a C-state with an exit latency of {latency_us} µs; this affects threads that park, not those that spin"
                    ),
                    idle_command(),
                );
            }
        }
    }
    if let Some(file) = unreadable {
        Finding::unknown(NAME, format!("cannot read {file}"))
    } else if seen {
        Finding::pass(NAME, format!("no enabled state has an exit latency above {WAKE_UP_US_MAX} µs"))
    } else {
        Finding::unknown(NAME, "cpuidle is not available")
    }
}

/// Regression: shutdown took 25 s, because yielding agents starved the kworkers that complete
/// direct I/O on both cores.
fn autogroup(host: &Host) -> Finding {
    const NAME: &str = "scheduler autogroup";
    match host.text("/proc/sys/kernel/sched_autogroup_enabled").as_deref() {
        Some("0") => Finding::pass(NAME, "off"),
        Some(_) => Finding::warn(
            NAME,
            "on: nice values apply only within a login session, and yielding agents can starve the kernel's I/O \
             workers for seconds (seen on Linux 6.18)",
            "sysctl -w kernel.sched_autogroup_enabled=0, or boot with noautogroup",
        ),
        None if host.exists("/proc/sys/kernel/ostype") => Finding::pass(NAME, "not supported by this kernel"),
        None => Finding::unknown(NAME, "not reported by the kernel"),
    }
}

#[cfg(test)]
mod tests {
    use super::super::finding::Status;
    use super::super::host::fake;
    use super::*;
    use std::path::PathBuf;

    fn plan(cores: &[u32]) -> Plan {
        Plan {
            cores: cores.to_vec(),
            spins: true,
            busy_poll_us: Some(0),
            data: PathBuf::from("."),
            levels: lockstep_control::disk_space::Levels::new(&Default::default(), 64 << 20),
            log_buffer_bytes: 0,
            next_log_buffer: None,
            connections_max: 0,
            open_files: lockstep_node::descriptors::Requirement::new(0, 0),
            interfaces: Vec::new(),
            bypass: Vec::new(),
            cluster: None,
            feed: None,
        }
    }

    #[test]
    fn governor_and_sleep_states() {
        let cpu1 = "/sys/devices/system/cpu/cpu1";
        let files = |governor: &'static str, disable: &'static str| {
            [
                (format!("{cpu1}/cpufreq/scaling_governor"), governor),
                (format!("{cpu1}/cpuidle/state2/latency"), "133"),
                (format!("{cpu1}/cpuidle/state2/disable"), disable),
            ]
        };
        for (governor_name, disable, want_governor, want_sleep) in
            [("performance", "1", Status::Pass, Status::Pass), ("powersave", "0", Status::Warn, Status::Warn)]
        {
            let files = files(governor_name, disable);
            let files: Vec<(&str, &str)> = files.iter().map(|(p, t)| (p.as_str(), *t)).collect();
            let (_directory, host) = fake(&files);
            assert_eq!(governor(&host, &plan(&[1])).status, want_governor);
            assert_eq!(sleep_states(&host, &plan(&[1])).status, want_sleep);
        }
    }

    #[test]
    fn warns_if_autogroup_is_on() {
        const FILE: &str = "/proc/sys/kernel/sched_autogroup_enabled";
        for (text, expected) in [("1\n", Status::Warn), ("0\n", Status::Pass)] {
            let (_directory, host) = fake(&[(FILE, text)]);
            assert_eq!(autogroup(&host).status, expected);
        }
        let (_directory, host) = fake(&[("/proc/sys/kernel/ostype", "Linux\n")]);
        assert_eq!(autogroup(&host).status, Status::Pass);
    }
}
