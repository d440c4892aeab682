//! The kernel parameters and IRQ affinities that a set of pinned cores needs.

use super::nic::Nic;
use super::topology::{Cores, Topology, list};

/// Highest C-state exit latency that does not show in the tail latency, in µs.
pub const WAKE_UP_US_MAX: u64 = 10;

/// irqbalance would overwrite the affinities within seconds.
pub const IRQBALANCE_COMMAND: &str = "systemctl mask --now irqbalance";

/// Each of these satisfies one of `doctor`'s checks that do not depend on the layout.
const GENERAL_PARAMETERS: &str = "cpufreq.default_governor=performance noautogroup nmi_watchdog=0 \
    numa_balancing=disable transparent_hugepage=madvise";

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    /// The pinned cores and their SMT siblings, on which nothing else may run.
    pub reserved: Cores,
    /// `reserved`, and the cores that the host already isolates, possibly for another service.
    pub isolated: Cores,
    /// Likewise for `nohz_full`, if the kernel supports it.
    pub nohz_full: Option<Cores>,
    /// All other cores.
    pub housekeeping: Cores,
    /// The housekeeping cores nearest to order entry, which reads the packets that they receive.
    pub nic_cores: Cores,
}

impl Settings {
    pub fn new(topology: &Topology, pinned: &Cores, order_entry: u32) -> Self {
        let reserved = topology.with_siblings(pinned);
        let isolated = &reserved | &topology.isolated;
        let housekeeping = &topology.online - &isolated;
        let home = topology.physical_of(order_entry);
        let same_l3 = topology.select(|it| home.is_some_and(|h| (h.node, h.l3) == (it.node, it.l3)));
        let same_node = topology.select(|it| home.is_some_and(|h| h.node == it.node));
        let mut near = [same_l3, same_node].into_iter().map(|it| &it & &housekeeping);
        let nic_cores = near.find(|it| !it.is_empty());
        Self {
            nohz_full: topology.nohz_full.as_ref().map(|it| it | &reserved),
            nic_cores: nic_cores.unwrap_or_else(|| housekeeping.clone()),
            reserved,
            isolated,
            housekeeping,
        }
    }

    /// One line for the boot loader.
    pub fn kernel_parameters(&self) -> String {
        let tickless = self.nohz_full.as_ref().map(list);
        let tickless = tickless.map(|cores| format!(" nohz_full={cores} rcu_nocbs={cores}"));
        format!(
            "isolcpus=managed_irq,domain,{}{} irqaffinity={} {GENERAL_PARAMETERS}",
            list(&self.isolated),
            tickless.unwrap_or_default(),
            list(&self.housekeeping)
        )
    }

    /// Shell commands that move all IRQs to the housekeeping cores, and then the NIC's to `nic_cores`. Many drivers
    /// ignore `irqaffinity`. The kernel rejects the write for an IRQ that it manages.
    pub fn irq_commands(&self, nic: &Nic) -> Vec<String> {
        let command = |directory: &str, cores: &Cores| {
            format!(
                "for irq in $(ls {directory}); do echo {} 2>/dev/null >/proc/irq/$irq/smp_affinity_list || true; done",
                list(cores)
            )
        };
        let mut commands = vec![command("/proc/irq", &self.housekeeping)];
        if self.nic_cores != self.housekeeping {
            let directories = nic.devices.iter().flat_map(|it| &it.irq_directory);
            commands.extend(directories.map(|it| command(it, &self.nic_cores)));
        }
        commands
    }
}

/// Disables the C-states from which a core wakes slowly.
pub fn idle_command() -> String {
    format!("cpupower idle-set --disable-by-latency {WAKE_UP_US_MAX}")
}
