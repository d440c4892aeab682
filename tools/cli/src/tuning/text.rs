//! A layout as text: its `[[thread]]` entries, its reasons, and the steps that prepare the host.
//!
//! The text does not say whether a step was taken, so it is the same before and after the reboot.

use super::layout::{Layout, usable_count};
use super::nic::Nic;
use super::settings::{IRQBALANCE_COMMAND, Settings, idle_command};
use super::topology::{PhysicalCore, Topology, list};
use lockstep_config::{AgentName, Config};

/// The first line of the generated comment, by which the next run finds it.
pub const MARKER: &str = "# Thread layout, written by `lockstep init --tuned`.";

/// The layout for one host and one configuration.
#[derive(Debug)]
pub struct Tuning<'a> {
    topology: &'a Topology,
    nic: &'a Nic,
    layout: Layout,
    settings: Settings,
    has_feed: bool,
    has_snapshot: bool,
}

impl<'a> Tuning<'a> {
    /// # Errors
    /// If the host is too small.
    pub fn new(topology: &'a Topology, nic: &'a Nic, config: &Config) -> Result<Self, String> {
        let has_feed = config.feed.is_some();
        let layout = Layout::new(topology, nic.node(), has_feed)?;
        let mut agents = config.threads.iter().flat_map(|it| &it.agents);
        Ok(Self {
            topology,
            nic,
            layout,
            settings: Settings::new(topology, &layout.cores(), layout.orders),
            has_feed,
            has_snapshot: agents.any(|it| *it == AgentName::Snapshot),
        })
    }

    /// The reasons and the steps, for the terminal.
    pub fn report(&self) -> String {
        let reasons = self.thread_reasons().into_iter().chain(self.core_reasons());
        let reasons: String = reasons.map(|it| format!("- {it}\n")).collect();
        format!("{reasons}\n{}", self.steps())
    }

    /// The `[[thread]]` entries, below the report as a comment.
    pub fn toml(&self) -> String {
        let mut text = format!("{MARKER}\n# Running it again replaces this comment and all thread entries.\n#\n");
        for line in self.report().lines() {
            text += format!("# {line}").trim_end();
            text.push('\n');
        }
        let spin =
            |core: u32, agents: &str| format!("\n[[thread]]\ncore = {core}\nidle = \"spin\"\nagents = [{agents}]\n");
        let orders = r#""order_entry", "sequencer", "consensus", "engine""#;
        let journal = r#""journal""#;
        text += &match self.layout.journal {
            Some(core) => spin(self.layout.orders, orders) + &spin(core, journal),
            None => spin(self.layout.orders, &format!("{orders}, {journal}")),
        };
        text.extend(self.layout.publisher.map(|it| spin(it, "\"publisher\"")));
        // Without a schedule in `[snapshot]`, only this entry enables the agent.
        if self.has_snapshot {
            text += "\n[[thread]]\nidle = \"park\"\nagents = [\"snapshot\"]\n";
        }
        text + "\n[[thread]]\nidle = \"park\"\nagents = [\"stream\"]\n"
    }

    fn home(&self) -> &PhysicalCore {
        let home = self.topology.physical_of(self.layout.orders);
        home.expect("a layout has only online cores")
    }

    fn thread_reasons(&self) -> Vec<String> {
        let mut reasons = vec![format!(
            "Core {} spins for order entry, sequencer, consensus and engine: one pass takes an order through all of them.",
            self.layout.orders
        )];
        let small = format!("no suitable core is spare ({} physical cores are usable)", usable_count(self.topology));
        reasons.push(match self.layout.journal {
            Some(core) => {
                format!("Core {core} spins for the journal, so that disk writes and their interrupts delay no order.")
            }
            None => format!("Smaller layout: the journal shares that thread, because {small}."),
        });
        match self.layout.publisher {
            Some(core) => reasons.push(format!(
                "Core {core} spins for the publisher, so that the engine needs no system call to wake it."
            )),
            None if self.has_feed => {
                reasons.push(format!("Smaller layout: the publisher parks, because {small}."));
            }
            None => {}
        }
        reasons.push(format!(
            "Unpinned agents, workers and `lockstep monitor` stay off core(s) {}. Core 0 is left to the kernel.",
            list(&self.settings.reserved)
        ));
        reasons
    }

    fn core_reasons(&self) -> Vec<String> {
        let topology = self.topology;
        let home = self.home();
        let cores = self.layout.cores();
        let mut reasons = vec![self.nic_reason()];
        if self.nic.is_assumed && !self.nic.devices.is_empty() {
            let names = self.nic.names();
            reasons.push(format!(
                "network.listen identifies no NIC, so {names} is assumed. Name another with --interface."
            ));
        }
        if self.nic.spans_nodes() {
            reasons.push(
                "The NIC's devices are on different NUMA nodes: traffic through the remote ones is slower.".into(),
            );
        }
        if cores.len() > 1 && home.l3.is_some() {
            let is_shared = cores.is_subset(&topology.select(|it| it.l3 == home.l3));
            let reason = if is_shared {
                "The spinning cores share an L3 cache, through which they pass each batch."
            } else {
                "No two suitable cores share an L3 cache, so passing a batch between them is slower."
            };
            reasons.push(reason.into());
        }
        let siblings = &self.settings.reserved - &cores;
        if !siblings.is_empty() {
            reasons.push(format!(
                "Their SMT siblings ({}) stay idle, because they share execution units and the L1 and L2 caches.",
                list(&siblings)
            ));
        }
        let efficiency = list(&topology.select(|it| it.is_efficiency));
        if home.is_efficiency {
            reasons.push("No performance core is available, so efficiency cores spin.".into());
        } else if !efficiency.is_empty() {
            reasons.push(format!("The efficiency cores ({efficiency}) are slower, and do not spin."));
        }
        if topology.allowed != topology.online {
            reasons.push(format!(
                "The cpuset allows only cores {}. In a container, take the steps below on its host.",
                list(&topology.allowed)
            ));
        }
        reasons
    }

    fn nic_reason(&self) -> String {
        let names = self.nic.names();
        let home = self.home().node;
        let irqs = list(&self.settings.nic_cores);
        let place = match self.nic.node() {
            _ if names.is_empty() => {
                return "No physical NIC was found, so its NUMA node was not considered.".into();
            }
            None => "reports no NUMA node".to_owned(),
            Some(node) if node == home => {
                format!("is on NUMA node {node}, like the spinning cores")
            }
            Some(node) => {
                format!("is on NUMA node {node}, which has no suitable core, so node {home} is used")
            }
        };
        format!("The NIC ({names}) {place}. Its IRQs go to the nearest other core(s): {irqs}.")
    }

    fn steps(&self) -> String {
        let mut commands = vec![IRQBALANCE_COMMAND.to_owned()];
        commands.extend(self.settings.irq_commands(self.nic));
        commands.extend(self.topology.has_cpuidle.then(idle_command));
        let mut steps = format!(
            "Boot with these kernel parameters (GRUB_CMDLINE_LINUX in /etc/default/grub):\n  {}\n\n\
             Run as root after each boot, once the NIC is up:\n  {}\n",
            self.settings.kernel_parameters(),
            commands.join("\n  ")
        );
        if self.topology.has_several_nodes() {
            let node = self.home().node;
            steps += &format!(
                "\nKeep the memory on NUMA node {node}: start with `numactl --preferred={node}`, or add to the systemd unit:\n  \
                 NUMAPolicy=preferred\n  NUMAMask={node}\n"
            );
        }
        steps
    }
}
