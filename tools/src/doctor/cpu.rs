//! CPU checks: isolation, frequency governor, C-states, SMT, IRQ affinity.

use super::Plan;
use super::finding::Finding;
use super::host::{Host, parse_cores};

const CPU: &str = "/sys/devices/system/cpu";

/// Highest C-state exit latency that does not show in the tail latency, in µs.
const WAKE_UP_US_MAX: u64 = 10;

pub fn check(host: &Host, plan: &Plan, findings: &mut Vec<Finding>) {
    findings.push(pinned(host, plan));
    findings.push(isolated(host, plan));
    findings.push(governor(host, plan));
    findings.push(sleep_states(host, plan));
    findings.push(siblings(host, plan));
    findings.push(interrupts(host, plan));
    findings.push(autogroup(host));
}

/// The cores to check: those of the thread layout, or all.
fn cores(host: &Host, plan: &Plan) -> Vec<u32> {
    if plan.cores.is_empty() {
        host.cores(&format!("{CPU}/online")).unwrap_or_default()
    } else {
        plan.cores.clone()
    }
}

fn list(cores: &[u32]) -> String {
    let texts: Vec<String> = cores.iter().map(u32::to_string).collect();
    texts.join(",")
}

fn pinned(host: &Host, plan: &Plan) -> Finding {
    const NAME: &str = "layout";
    let Some(online) = host.cores(&format!("{CPU}/online")) else {
        return Finding::unknown(NAME, "cannot read the list of online cores");
    };
    let absent: Vec<u32> = plan
        .cores
        .iter()
        .filter(|c| !online.contains(c))
        .copied()
        .collect();
    if !absent.is_empty() {
        return Finding::fail(
            NAME,
            format!(
                "cores {} are not online (online: {})",
                list(&absent),
                list(&online)
            ),
            "use online cores in the [[thread]] entries of the configuration",
        );
    }
    if plan.cores.is_empty() {
        return Finding::warn(
            NAME,
            format!("no thread is pinned; checking all {} cores", online.len()),
            "set `core = N` in the [[thread]] entries of the configuration, and pass it with --config FILE",
        );
    }
    if plan.spins && plan.cores.len() >= online.len() {
        return Finding::fail(
            NAME,
            "every core has a pinned thread, so kernel housekeeping must preempt a spinning one",
            "leave one core without a pinned thread",
        );
    }
    Finding::pass(
        NAME,
        format!("agents on cores {} of {}", list(&plan.cores), online.len()),
    )
}

fn isolated(host: &Host, plan: &Plan) -> Finding {
    const NAME: &str = "isolated cores";
    let Some(isolated) = host.cores(&format!("{CPU}/isolated")) else {
        return Finding::unknown(NAME, "the kernel does not report isolated cores");
    };
    let wanted = if plan.cores.is_empty() {
        vec![1]
    } else {
        plan.cores.clone()
    };
    let missing: Vec<u32> = wanted
        .iter()
        .filter(|c| !isolated.contains(c))
        .copied()
        .collect();
    if missing.is_empty() || plan.cores.is_empty() && !isolated.is_empty() {
        return Finding::pass(NAME, list(&isolated));
    }
    let cores = list(&missing);
    Finding::warn(
        NAME,
        format!("cores {cores} are not isolated: the scheduler and the timer tick interrupt them"),
        format!(
            "boot with isolcpus=managed_irq,domain,{cores} nohz_full={cores} rcu_nocbs={cores}"
        ),
    )
}

fn governor(host: &Host, plan: &Plan) -> Finding {
    const NAME: &str = "frequency governor";
    let file = |core: &u32| format!("{CPU}/cpu{core}/cpufreq/scaling_governor");
    let cores = cores(host, plan);
    let known: Vec<(u32, String)> = cores
        .iter()
        .filter_map(|c| Some((*c, host.text(&file(c))?)))
        .collect();
    if known.is_empty() {
        return Finding::unknown(NAME, "cpufreq is not available (usual in virtual machines)");
    }
    match known.iter().find(|(_, g)| g != "performance") {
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
    for core in &cores {
        let directory = format!("{CPU}/cpu{core}/cpuidle");
        for state in host.names(&directory) {
            let read = |name: &str| host.number(&format!("{directory}/{state}/{name}"));
            let Some(latency_us) = read("latency") else {
                continue;
            };
            seen = true;
            if latency_us > WAKE_UP_US_MAX && read("disable") == Some(0) {
                return Finding::warn(
                    NAME,
                    format!(
                        "core {core} has a C-state with an exit latency of {latency_us} µs; this affects threads that park, not those that spin"
                    ),
                    format!("cpupower idle-set --disable-by-latency {WAKE_UP_US_MAX}"),
                );
            }
        }
    }
    if seen {
        Finding::pass(
            NAME,
            format!("no enabled state has an exit latency above {WAKE_UP_US_MAX} µs"),
        )
    } else {
        Finding::unknown(NAME, "cpuidle is not available")
    }
}

fn siblings(host: &Host, plan: &Plan) -> Finding {
    const NAME: &str = "SMT";
    match host.number(&format!("{CPU}/smt/active")) {
        Some(0) => Finding::pass(NAME, "off"),
        None => Finding::unknown(NAME, "not reported by the kernel"),
        Some(_) => {
            let shared = plan.cores.iter().find_map(|core| {
                let path = format!("{CPU}/cpu{core}/topology/thread_siblings_list");
                let siblings = host.cores(&path)?;
                siblings
                    .iter()
                    .find(|s| *s != core)
                    .map(|sibling| (*core, *sibling))
            });
            match shared {
                Some((core, sibling)) => Finding::warn(
                    NAME,
                    format!("core {core} shares its execution units with core {sibling}"),
                    format!("echo 0 > {CPU}/cpu{sibling}/online (or boot with nosmt)"),
                ),
                None if plan.cores.is_empty() => Finding::warn(
                    NAME,
                    "on: two pinned threads may share one core's execution units",
                    format!("echo off > {CPU}/smt/control"),
                ),
                None => Finding::pass(NAME, "on, but the pinned cores have no online sibling"),
            }
        }
    }
}

fn interrupts(host: &Host, plan: &Plan) -> Finding {
    const NAME: &str = "IRQ affinity";
    let numbers: Vec<String> = host
        .names("/proc/irq")
        .into_iter()
        .filter(|n| n.bytes().all(|b| b.is_ascii_digit()))
        .collect();
    if numbers.is_empty() {
        return Finding::unknown(NAME, "cannot list /proc/irq");
    }
    if plan.cores.is_empty() {
        return Finding::unknown(NAME, "no configuration was found, or it pins no thread");
    }
    let on_pinned: Vec<&String> = numbers
        .iter()
        .filter(|number| {
            let read = |file: &str| host.text(&format!("/proc/irq/{number}/{file}"));
            let text = read("effective_affinity_list").or_else(|| read("smp_affinity_list"));
            let at = text.as_deref().and_then(parse_cores).unwrap_or_default();
            at.iter().any(|core| plan.cores.contains(core))
        })
        .collect();
    let Some(first) = on_pinned.first() else {
        return Finding::pass(
            NAME,
            format!("none of {} IRQs targets a pinned core", numbers.len()),
        );
    };
    Finding::warn(
        NAME,
        format!(
            "{} of {} IRQs target pinned cores (first: {first})",
            on_pinned.len(),
            numbers.len()
        ),
        format!(
            "systemctl stop irqbalance; echo 0 > /proc/irq/{first}/smp_affinity_list, likewise for the rest; if the write \
             fails, the IRQ is kernel-managed: pin the agents to other cores, or boot with isolcpus=managed_irq,domain,CORES"
        ),
    )
}

/// Regression: shutdown took 25 s, because yielding agents starved the kworkers that complete
/// direct I/O on both cores.
fn autogroup(host: &Host) -> Finding {
    const NAME: &str = "scheduler autogroup";
    match host
        .text("/proc/sys/kernel/sched_autogroup_enabled")
        .as_deref()
    {
        Some("0") => Finding::pass(NAME, "off"),
        Some(_) => Finding::warn(
            NAME,
            "on: nice values apply only within a login session, and yielding agents can starve the kernel's I/O \
             workers for seconds (seen on Linux 6.18)",
            "sysctl -w kernel.sched_autogroup_enabled=0, or boot with noautogroup",
        ),
        None if host.exists("/proc/sys/kernel/ostype") => {
            Finding::pass(NAME, "not supported by this kernel")
        }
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
            busy_poll_us: 0,
            data: PathBuf::from("."),
            levels: lockstep_control::disk_space::Levels::new(&Default::default(), 64 << 20),
            log_buffer_bytes: 0,
            connections_max: 0,
            open_files: lockstep_node::descriptors::Requirement::new(0, 0),
            interfaces: Vec::new(),
            bypass: Default::default(),
            cluster: None,
            feed: None,
        }
    }

    #[test]
    fn rejects_offline_cores_and_pinning_all_cores() {
        let (_directory, host) = fake(&[("/sys/devices/system/cpu/online", "0-1\n")]);
        assert_eq!(pinned(&host, &plan(&[1])).status, Status::Pass);
        assert_eq!(pinned(&host, &plan(&[2])).status, Status::Fail);
        assert_eq!(pinned(&host, &plan(&[0, 1])).status, Status::Fail);
        assert_eq!(pinned(&host, &plan(&[])).status, Status::Warn);
    }

    #[test]
    fn lists_cores_that_are_not_isolated() {
        let (_directory, host) = fake(&[("/sys/devices/system/cpu/isolated", "2-3")]);
        assert_eq!(isolated(&host, &plan(&[2, 3])).status, Status::Pass);
        let finding = isolated(&host, &plan(&[1, 2]));
        assert_eq!(finding.status, Status::Warn);
        assert!(finding.remedy.unwrap().contains("nohz_full=1 "));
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
        for (governor_name, disable, want_governor, want_sleep) in [
            ("performance", "1", Status::Pass, Status::Pass),
            ("powersave", "0", Status::Warn, Status::Warn),
        ] {
            let files = files(governor_name, disable);
            let files: Vec<(&str, &str)> = files.iter().map(|(p, t)| (p.as_str(), *t)).collect();
            let (_directory, host) = fake(&files);
            assert_eq!(governor(&host, &plan(&[1])).status, want_governor);
            assert_eq!(sleep_states(&host, &plan(&[1])).status, want_sleep);
        }
    }

    #[test]
    fn detects_irq_on_pinned_core() {
        let (_directory, host) = fake(&[
            ("/proc/irq/24/effective_affinity_list", "0"),
            ("/proc/irq/25/effective_affinity_list", "1"),
        ]);
        assert_eq!(interrupts(&host, &plan(&[2])).status, Status::Pass);
        let found = interrupts(&host, &plan(&[1]));
        assert_eq!(found.status, Status::Warn);
        assert!(found.message.contains("1 of 2"), "{found:?}");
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

    #[test]
    fn siblings_of_pinned_cores() {
        let (_directory, host) = fake(&[
            ("/sys/devices/system/cpu/smt/active", "1"),
            (
                "/sys/devices/system/cpu/cpu1/topology/thread_siblings_list",
                "1,5",
            ),
            (
                "/sys/devices/system/cpu/cpu2/topology/thread_siblings_list",
                "2",
            ),
        ]);
        assert_eq!(siblings(&host, &plan(&[1])).status, Status::Warn);
        assert_eq!(siblings(&host, &plan(&[2])).status, Status::Pass);
    }
}
