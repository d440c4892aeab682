//! The sysfs and procfs trees of realistic hosts, for tests.

use super::host::Host;
use super::nic::NET;
use super::topology::{CPU, Cores, list};
use std::fs;
use std::ops::Range;
use std::process::Command;
use tempfile::TempDir;

pub struct Fixture {
    directory: TempDir,
    pub host: Host,
    /// The interface that an operator would name.
    pub interface: Option<&'static str>,
}

/// Two sockets of 8 cores with SMT, numbered alternately. The clients' VLAN is on a bond at the second socket.
pub fn xeon() -> Fixture {
    let mut fixture = Fixture::new(32, |core| (core % 16, core % 2, core % 2));
    fixture.add_nic("eno1", "device", "0", 30..34);
    fixture.add_nic("ens1f0", "device", "1", 40..48);
    fixture.add_nic("ens1f1", "device", "1", 50..58);
    for link in ["bond0/lower_ens1f0", "bond0/lower_ens1f1", "bond0.7/lower_bond0"] {
        fixture.write(&format!("{NET}/{link}"), "");
    }
    fixture.write(&format!("{CPU}/cpu0/cpuidle/state0/latency"), "0");
    fixture.interface = Some("bond0.7");
    fixture
}

/// One socket of 16 cores with SMT, and an L3 cache for every four.
pub fn epyc() -> Fixture {
    let fixture = Fixture::new(32, |core| (core % 16, core % 16 / 4, 0));
    fixture.add_nic("enp65s0", "device", "0", 40..56);
    fixture
}

/// 8 vCPUs on 4 cores, a virtio NIC without a NUMA node, and a kernel without `nohz_full`.
pub fn cloud() -> Fixture {
    let fixture = Fixture::new(8, |core| (core % 4, 0, 0));
    fixture.add_nic("eth0", "device/..", "-1", 24..28);
    fs::remove_file(fixture.path(&format!("{CPU}/nohz_full"))).unwrap();
    fixture
}

/// 2 performance cores with adjacent SMT siblings, and 8 efficiency cores.
pub fn laptop() -> Fixture {
    let fixture = Fixture::new(12, |core| (if core < 4 { core / 2 } else { core }, 0, 0));
    fixture.write("/sys/devices/cpu_atom/cpus", "4-11");
    fixture.add_nic("wlp0s20f3", "device", "-1", 140..144);
    fixture
}

/// A container with a veth. Its cpuset has two whole cores, and one thread of two others.
pub fn container() -> Fixture {
    let fixture = Fixture::new(32, |core| (core % 16, 0, 0));
    fixture.write("/proc/self/cgroup", "0::/pods/venue/main");
    fixture.write("/sys/fs/cgroup/cpuset.cpus.effective", "0-31");
    fixture.write("/sys/fs/cgroup/pods/venue/cpuset.cpus.effective", "8-11,26-27");
    fixture.write(&format!("{NET}/eth0/operstate"), "up");
    fixture
}

/// A virtual machine that presents each vCPU as a socket.
pub fn flat(count: u32) -> Fixture {
    Fixture::new(count, |core| (core, core, 0))
}

impl Fixture {
    /// `place` gives the physical core, the L3 cache and the NUMA node of a core. The host is untuned.
    fn new(count: u32, place: fn(u32) -> (u32, u32, u32)) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let fixture = Self { host: Host::new(directory.path()), directory, interface: None };
        let all = list(&(0..count).collect());
        fixture.write(&format!("{CPU}/online"), &all);
        fixture.write(&format!("{CPU}/isolated"), "");
        fixture.write(&format!("{CPU}/nohz_full"), "");
        fixture.write("/proc/1/comm", "systemd");
        fixture.write("/proc/2/comm", "kthreadd");
        fixture.write("/proc/700/comm", "irqbalance");
        fixture.write("/proc/irq/default_smp_affinity", "ffffffff");
        fixture.write("/proc/irq/9/smp_affinity_list", &all);
        for core in 0..count {
            let same = |part: fn((u32, u32, u32)) -> u32| {
                let is_same = |it: &u32| part(place(*it)) == part(place(core));
                list(&(0..count).filter(is_same).collect::<Cores>())
            };
            let write = |file: &str, text: &str| fixture.write(&format!("{CPU}/cpu{core}/{file}"), text);
            write("topology/thread_siblings_list", &same(|it| it.0));
            write("cache/index2/level", "2");
            write("cache/index2/shared_cpu_list", &same(|it| it.0));
            write("cache/index3/level", "3");
            write("cache/index3/shared_cpu_list", &same(|it| it.1));
            let node = format!("/sys/devices/system/node/node{}/cpulist", place(core).2);
            fixture.write(&node, &same(|it| it.2));
        }
        fixture
    }

    /// As many drivers do, the NIC puts the IRQ of each queue on a core of its own.
    fn add_nic(&self, name: &str, function: &str, node: &str, irqs: Range<u32>) {
        self.write(&format!("{NET}/{name}/operstate"), "up");
        self.write(&format!("{NET}/{name}/device/vendor"), "0x8086");
        self.write(&format!("{NET}/{name}/{function}/numa_node"), node);
        for (core, irq) in irqs.enumerate() {
            self.write(&format!("{NET}/{name}/{function}/msi_irqs/{irq}"), "msix");
            self.write(&format!("/proc/irq/{irq}/smp_affinity_list"), &core.to_string());
        }
    }

    fn path(&self, path: &str) -> String {
        format!("{}{path}", self.directory.path().display())
    }

    pub fn write(&self, path: &str, text: &str) {
        let path = self.path(path);
        fs::create_dir_all(path.rsplit_once('/').unwrap().0).unwrap();
        fs::write(path, format!("{text}\n")).unwrap();
    }

    /// Does what an operator would with the output of `init --tuned`: boots with its parameters, and runs its commands.
    pub fn follow(&self, report: &str) {
        for word in report.split_whitespace() {
            if let Some(cores) = word.strip_prefix("isolcpus=managed_irq,domain,") {
                self.write(&format!("{CPU}/isolated"), cores);
            } else if let Some(cores) = word.strip_prefix("nohz_full=") {
                self.write(&format!("{CPU}/nohz_full"), cores);
            }
        }
        for line in report.lines().map(str::trim) {
            if line == "systemctl mask --now irqbalance" {
                fs::remove_file(self.path("/proc/700/comm")).unwrap();
            } else if line.starts_with("for ") {
                let script = line.replace("/proc/", "./proc/").replace("/sys/", "./sys/");
                let mut shell = Command::new("sh");
                shell.args(["-ec", &script]).current_dir(self.path(""));
                let output = shell.output().unwrap();
                assert!(output.status.success() && output.stderr.is_empty(), "{output:?}");
            }
        }
    }
}
