//! Checks the host against the configuration's thread layout: cores, isolation, SMT, NUMA and IRQs.
//!
//! Each remedy comes from [`crate::tuning`], so it is what `init --tuned` prints.

use super::finding::Finding;
use super::host::Host;
use crate::tuning::layout::Layout;
use crate::tuning::nic::{Nic, client_interface};
use crate::tuning::settings::{IRQBALANCE_COMMAND, Settings};
use crate::tuning::topology::{Cores, Topology, list, read_cores};
use lockstep_config::{AgentName, Config, Idle, ThreadConfig};

const LAYOUT: &str = "layout";
const RETUNE: &str = "lockstep init --tuned --config FILE";

/// Parts of the names of disk queues' IRQs. The kernel manages them, but older kernels do not show that in procfs.
const DISK_QUEUES: [&str; 4] = ["nvme", "-req.", "megasas", "mpt3sas"];

/// The thread layout of a configuration.
#[derive(Debug)]
pub struct PlacementPlan {
    pinned: Cores,
    spinning: Cores,
    /// The cores of the mandatory agents.
    order_path: Cores,
    order_entry: Option<u32>,
    interface: Result<Option<String>, String>,
}

impl PlacementPlan {
    pub fn of_venue(config: &Config) -> Self {
        let cores = |matches: fn(&&ThreadConfig) -> bool| -> Cores {
            let threads = config.threads.iter().filter(matches);
            threads.filter_map(|it| it.core).collect()
        };
        Self {
            pinned: cores(|_| true),
            spinning: cores(|it| it.idle == Idle::Spin),
            order_path: cores(|it| it.agents.iter().any(|it| AgentName::ALL.contains(it))),
            order_entry: cores(|it| it.agents.contains(&AgentName::OrderEntry)).pop_first(),
            interface: client_interface(config),
        }
    }
}

/// The other checks follow only if the layout can run on this host.
pub fn check(host: &Host, plan: Option<&PlacementPlan>, findings: &mut Vec<Finding>) {
    let Some(topology) = Topology::read(host) else {
        return findings.push(Finding::unknown(LAYOUT, "cannot read the list of online cores"));
    };
    let Some((plan, first)) = plan.and_then(|plan| Some((plan, *plan.pinned.first()?))) else {
        let message = "no thread is pinned, so isolation, SMT, NUMA and IRQs are not checked";
        return findings.push(Finding::warn(LAYOUT, message, RETUNE));
    };
    if let Some(why) = obstacle(&topology, plan) {
        return findings.push(Finding::fail(LAYOUT, why, RETUNE));
    }
    let interface = plan.interface.clone();
    let placement = Placement {
        host,
        plan,
        settings: Settings::new(&topology, &plan.pinned, plan.order_entry.unwrap_or(first)),
        nic: interface.and_then(|it| Nic::read(host, it.as_deref())),
        topology,
    };
    findings.extend([
        placement.layout(),
        placement.isolation(),
        placement.siblings(),
        placement.locality(),
        placement.interrupts(),
        irqbalance(host),
    ]);
}

/// Why the layout cannot run properly, if so.
fn obstacle(topology: &Topology, plan: &PlacementPlan) -> Option<String> {
    let limits = [(&topology.online, "online"), (&topology.allowed, "in this process's cpuset")];
    for (cores, what) in limits {
        let absent = list(&(&plan.pinned - cores));
        let cores = list(cores);
        if !absent.is_empty() {
            return Some(format!("cores {absent} are not {what} ({cores})"));
        }
    }
    let is_full = !plan.spinning.is_empty() && topology.allowed.is_subset(&plan.pinned);
    is_full.then(|| "every core has a pinned thread, so workers and the kernel must preempt a spinning one".into())
}

struct Placement<'a> {
    host: &'a Host,
    plan: &'a PlacementPlan,
    topology: Topology,
    settings: Settings,
    nic: Result<Nic, String>,
}

impl Placement<'_> {
    /// The kernel parameters, unless they would isolate core 0 or all cores.
    fn boot_remedy(&self) -> String {
        if self.has_housekeeping() {
            format!("boot with {}", self.settings.kernel_parameters())
        } else {
            RETUNE.to_owned()
        }
    }

    fn has_housekeeping(&self) -> bool {
        !self.settings.reserved.contains(&0) && !self.settings.housekeeping.is_empty()
    }

    fn layout(&self) -> Finding {
        if self.topology.with_siblings(&self.plan.spinning).contains(&0) {
            let message = "a thread spins on the physical core of core 0, which does the kernel's housekeeping";
            return Finding::warn(LAYOUT, message, RETUNE);
        }
        let pinned = list(&self.plan.pinned);
        let all = list(&self.topology.allowed);
        Finding::pass(LAYOUT, format!("agents on cores {pinned} of {all}"))
    }

    fn isolation(&self) -> Finding {
        const NAME: &str = "isolated cores";
        let pinned = &self.plan.pinned;
        let topology = &self.topology;
        let shared = list(&(pinned - &topology.isolated));
        let ticking = topology.nohz_full.as_ref().map(|it| list(&(pinned - it)));
        let message = match ticking {
            _ if !shared.is_empty() => {
                format!("cores {shared} are not isolated: the scheduler runs other tasks on them")
            }
            Some(ticking) if !ticking.is_empty() => {
                format!("cores {ticking} are not in nohz_full: the timer tick interrupts them")
            }
            Some(_) => return Finding::pass(NAME, list(&topology.isolated)),
            None => {
                let isolated = list(&topology.isolated);
                return Finding::pass(NAME, format!("{isolated}; this kernel lacks nohz_full"));
            }
        };
        Finding::warn(NAME, message, self.boot_remedy())
    }

    fn siblings(&self) -> Finding {
        const NAME: &str = "SMT";
        let pinned = &self.plan.pinned;
        let mut together = self.topology.physical.iter().map(|it| &it.threads & pinned);
        if let Some(cores) = together.find(|it| it.len() > 1) {
            let message = format!("the pinned cores {} share one physical core", list(&cores));
            return Finding::warn(NAME, message, RETUNE);
        }
        let busy = list(&(&(&self.settings.reserved - pinned) - &self.topology.isolated));
        if busy.is_empty() {
            return Finding::pass(NAME, "no other task runs on a sibling of a pinned core");
        }
        let message = format!("cores {busy} are siblings of pinned cores, and are not isolated");
        Finding::warn(NAME, message, self.boot_remedy())
    }

    /// Warns only of what `init --tuned` could improve on this host.
    fn locality(&self) -> Finding {
        const NAME: &str = "NUMA node and caches";
        let nic = match &self.nic {
            Ok(nic) => nic,
            Err(why) => return Finding::unknown(NAME, format!("{why}; set network.interface")),
        };
        let best = Layout::new(&self.topology, nic.node(), false);
        let unavoidable = best.map(|best| self.drawbacks(&best.order_path(), nic));
        let found = self.drawbacks(&self.plan.order_path, nic);
        let is_avoidable = |it: &&String| unavoidable.as_ref().is_ok_and(|best| !best.contains(it));
        match found.iter().find(is_avoidable) {
            Some(drawback) => Finding::warn(NAME, format!("the order path {drawback}"), RETUNE),
            None => Finding::pass(NAME, "this host has no better cores for the order path"),
        }
    }

    fn drawbacks(&self, cores: &Cores, nic: &Nic) -> Vec<String> {
        let physical = cores.iter().filter_map(|it| self.topology.physical_of(*it));
        let physical: Vec<_> = physical.collect();
        let mut found = Vec::new();
        let is_remote = |node: &u32| physical.iter().any(|it| it.node != *node);
        if let Some(node) = nic.node().filter(is_remote) {
            found.push(format!("is not on NUMA node {node}, which has {}", nic.names()));
        }
        if physical.iter().any(|it| it.is_efficiency) {
            found.push("runs on an efficiency core".to_owned());
        }
        if physical.windows(2).any(|it| it[0].l3 != it[1].l3) {
            found.push("spans several L3 caches".to_owned());
        }
        found
    }

    fn interrupts(&self) -> Finding {
        const NAME: &str = "IRQ affinity";
        let mut all = self.host.names("/proc/irq");
        all.retain(|name| name.parse::<u32>().is_ok());
        if all.is_empty() {
            return Finding::unknown(NAME, "cannot list /proc/irq");
        }
        let nic = self.nic.clone().unwrap_or_default();
        let is_on_reserved = |irq: &&String| !self.targets(irq).is_disjoint(&self.settings.reserved);
        let (managed, movable): (Vec<_>, Vec<_>) =
            all.iter().filter(is_on_reserved).partition(|irq| self.is_managed(irq));
        let shared: Vec<_> = managed.into_iter().filter(|it| !self.is_private(it)).collect();
        let remote = self.remote_irqs(&nic);
        let commands =
            if self.has_housekeeping() { self.settings.irq_commands(&nic).join("; ") } else { RETUNE.to_owned() };
        let warn = |irqs: &[&String], what: &str, remedy: String| {
            let message = format!("{} of {} IRQs {what} (first: {})", irqs.len(), all.len(), irqs[0]);
            Finding::warn(NAME, message, remedy)
        };
        if !movable.is_empty() {
            warn(&movable, "target pinned cores or their siblings", commands)
        } else if !shared.is_empty() {
            warn(&shared, "are kernel-managed and target pinned cores", self.boot_remedy())
        } else if !remote.is_empty() {
            warn(&Vec::from_iter(&remote), "are the NIC's and target another NUMA node", commands)
        } else if let Some(irq) = all.iter().find(|irq| self.affinity(irq).is_none()) {
            Finding::unknown(NAME, format!("cannot read the affinity of IRQ {irq}"))
        } else {
            Finding::pass(NAME, format!("none of {} IRQs disturbs a pinned core", all.len()))
        }
    }

    fn targets(&self, irq: &str) -> Cores {
        self.affinity(irq).unwrap_or_default()
    }

    fn affinity(&self, irq: &str) -> Option<Cores> {
        let read = |file: &str| read_cores(self.host, &format!("/proc/irq/{irq}/{file}"));
        read("effective_affinity_list").or_else(|| read("smp_affinity_list"))
    }

    fn is_managed(&self, irq: &str) -> bool {
        let directory = format!("/proc/irq/{irq}");
        let is_disk_queue = |name: &String| {
            // The admin queue of an NVMe disk is not managed.
            DISK_QUEUES.iter().any(|it| name.contains(it)) && !name.ends_with("q0")
        };
        self.host.is_read_only(&format!("{directory}/smp_affinity_list"))
            || self.host.names(&directory).iter().any(is_disk_queue)
    }

    /// Whether a managed IRQ belongs to a queue that only isolated cores use. It cannot move, and it fires only for
    /// their own I/O (`managed_irq` in the kernel's kernel-parameters.txt).
    fn is_private(&self, irq: &str) -> bool {
        let users = read_cores(self.host, &format!("/proc/irq/{irq}/smp_affinity_list"));
        users.is_some_and(|it| it.is_disjoint(&self.settings.housekeeping))
    }

    /// The NIC's movable IRQs that are neither on its NUMA node nor where `init --tuned` puts them.
    fn remote_irqs(&self, nic: &Nic) -> Vec<String> {
        let mut remote = Vec::new();
        for device in &nic.devices {
            let local = self.topology.select(|it| device.node.is_none_or(|node| node == it.node));
            let near = &local | &self.settings.nic_cores;
            let irqs = device.irq_directory.iter().flat_map(|it| self.host.names(it));
            remote.extend(irqs.filter(|it| !self.targets(it).is_subset(&near) && !self.is_managed(it)));
        }
        remote
    }
}

fn irqbalance(host: &Host) -> Finding {
    const NAME: &str = "irqbalance";
    if host.processes().iter().any(|it| it == NAME) {
        Finding::warn(NAME, "running: it overwrites IRQ affinities", IRQBALANCE_COMMAND)
    } else if host.shows_all_processes() {
        Finding::pass(NAME, "not running")
    } else {
        Finding::unknown(NAME, "cannot list the host's processes")
    }
}

#[cfg(test)]
mod tests {
    use super::super::finding::Status;
    use super::*;
    use crate::setup::tuned::tune;
    use crate::tuning::fixtures::{self, Fixture};

    const VENUE: &str = include_str!("../../../../docs/reference/venue.toml");

    /// The findings that do not pass.
    fn problems(fixture: &Fixture, text: &str) -> Vec<Finding> {
        let plan = PlacementPlan::of_venue(&Config::parse(text).unwrap());
        let mut findings = Vec::new();
        check(&fixture.host, Some(&plan), &mut findings);
        findings.retain(|it| it.status != Status::Pass);
        findings
    }

    #[track_caller]
    fn assert_reports(fixture: &Fixture, text: &str, status: Status, part: &str) {
        let found = problems(fixture, text);
        let matches = |it: &Finding| it.status == status && it.message.contains(part);
        assert!(found.iter().any(matches), "no {part:?} in {found:#?}");
    }

    #[test]
    fn accepts_exactly_what_init_prints() {
        use fixtures::{cloud, container, epyc, flat, laptop, xeon};
        for fixture in [xeon(), epyc(), cloud(), laptop(), container(), flat(2), flat(8)] {
            let tuned = tune(&fixture.host, VENUE, fixture.interface).unwrap();
            let before = problems(&fixture, &tuned.text);
            assert!(before.len() >= 3, "{before:#?}");
            for finding in before {
                let remedy = finding.remedy.unwrap();
                for step in remedy.trim_start_matches("boot with ").split_inclusive("done") {
                    let step = step.trim_start_matches("; ");
                    assert!(tuned.report.contains(step), "{step}\n{}", tuned.report);
                }
            }
            fixture.follow(&tuned.report);
            assert_eq!(problems(&fixture, &tuned.text), []);
            let again = tune(&fixture.host, &tuned.text, None).unwrap();
            assert_eq!(again.text, tuned.text, "the reboot changed the layout");
        }
    }

    #[test]
    fn reports_a_bad_layout() {
        use Status::{Fail, Warn};
        use fixtures::{container, epyc, flat, laptop, xeon};
        for (fixture, cores, status, part) in [
            (flat(2), [1, 2], Fail, "cores 2 are not online (0-1)"),
            (flat(2), [0, 1], Fail, "every core"),
            (container(), [7, 8], Fail, "cores 7 are not in this process's cpuset"),
            (epyc(), [16, 1], Warn, "core 0"),
            (epyc(), [1, 17], Warn, "1,17 share one physical core"),
            (epyc(), [1, 2], Warn, "17-18 are siblings"),
            (epyc(), [3, 4], Warn, "several L3"),
            (xeon(), [2, 4], Warn, "not on NUMA node 1"),
            (laptop(), [2, 4], Warn, "efficiency"),
        ] {
            let interface = fixture.interface.map(|it| format!("interface = '{it}'"));
            let text = format!(
                "[data]\ndirectory = 'd'\n[network]\nlisten = '127.0.0.1:1'\n{}\n\
                 [[thread]]\ncore = {}\nidle = 'spin'\nagents = ['order_entry', 'sequencer', 'consensus', 'engine']\n\
                 [[thread]]\ncore = {}\nidle = 'spin'\nagents = ['journal', 'stream']",
                interface.unwrap_or_default(),
                cores[0],
                cores[1]
            );
            assert_reports(&fixture, &text, status, part);
        }
        assert_reports(&flat(2), VENUE, Warn, "no thread is pinned");
    }

    /// Regression: in a container, `doctor` saw only its own process, and reported that irqbalance was not running.
    #[test]
    fn hidden_processes_are_unknown() {
        let (_directory, host) = crate::tuning::host::fake(&[("/proc/1/comm", "lockstep")]);
        assert_eq!(irqbalance(&host).status, Status::Unknown);
    }

    #[test]
    fn reports_drift_of_a_tuned_host() {
        let xeon = fixtures::xeon();
        let tuned = tune(&xeon.host, VENUE, xeon.interface).unwrap();
        xeon.follow(&tuned.report);
        // Regression: the queue that an NVMe disk has for a pinned core was reported, although no setting moves its
        // IRQ.
        xeon.write("/proc/irq/90/nvme0q2/name", "");
        xeon.write("/proc/irq/90/effective_affinity_list", "3");
        xeon.write("/proc/irq/90/smp_affinity_list", "3,19");
        assert_eq!(problems(&xeon, &tuned.text), []);
        for (path, text, part) in [
            ("/proc/irq/41/smp_affinity_list", "2", "another NUMA node (first: 41)"),
            ("/proc/irq/90/smp_affinity_list", "3,7", "kernel-managed"),
            ("/proc/irq/9/effective_affinity_list", "17", "their siblings (first: 9)"),
            ("/sys/devices/system/cpu/nohz_full", "1,3", "cores 5 are not in nohz_full"),
            ("/proc/701/comm", "irqbalance", "overwrites"),
        ] {
            xeon.write(path, text);
            assert_reports(&xeon, &tuned.text, Status::Warn, part);
        }
    }
}
