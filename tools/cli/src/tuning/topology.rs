//! The processors of a host, from sysfs and procfs.
//!
//! As in the configuration, a *core* is what the kernel calls a CPU: with SMT, one hardware thread of a physical core.

use super::host::Host;
use std::collections::BTreeSet;
use std::path::Path;

pub const CPU: &str = "/sys/devices/system/cpu";
const NODE: &str = "/sys/devices/system/node";

/// A core below this share of the highest `cpu_capacity` is an efficiency core. Performance cores differ by a few
/// percent.
const CAPACITY_PERCENT_MIN: u64 = 80;

pub type Cores = BTreeSet<u32>;

#[derive(Clone, Debug)]
pub struct PhysicalCore {
    /// Its online SMT siblings; never empty.
    pub threads: Cores,
    /// Its NUMA node; 0 on a host without NUMA.
    pub node: u32,
    /// The lowest core that shares its L3 cache, if the kernel reports one.
    pub l3: Option<u32>,
    /// True for the slower kind of core in a hybrid processor.
    pub is_efficiency: bool,
}

#[derive(Clone, Debug)]
pub struct Topology {
    /// In the order of their lowest threads.
    pub physical: Vec<PhysicalCore>,
    pub online: Cores,
    /// The online cores in this process's cpuset. Its affinity is no limit: `isolcpus` removes the isolated cores from
    /// it, but a thread may still pin itself to them.
    pub allowed: Cores,
    pub isolated: Cores,
    /// `None` if the kernel was built without `CONFIG_NO_HZ_FULL`.
    pub nohz_full: Option<Cores>,
    pub has_cpuidle: bool,
}

impl Topology {
    /// `None` if the list of online cores cannot be read.
    pub fn read(host: &Host) -> Option<Self> {
        let online = read_cores(host, &format!("{CPU}/online")).filter(|it| !it.is_empty())?;
        let nodes = numa_nodes(host);
        let efficiency = efficiency_cores(host, &online);
        let mut physical = Vec::new();
        let mut left = online.clone();
        while let Some(&core) = left.first() {
            let path = format!("{CPU}/cpu{core}/topology/thread_siblings_list");
            let mut threads = &read_cores(host, &path).unwrap_or_default() & &left;
            threads.insert(core);
            left = &left - &threads;
            let node = nodes.iter().find(|(_, cores)| cores.contains(&core));
            physical.push(PhysicalCore {
                threads,
                node: node.map_or(0, |(node, _)| *node),
                l3: l3(host, core),
                is_efficiency: efficiency.contains(&core),
            });
        }
        let nohz_full = format!("{CPU}/nohz_full");
        Some(Self {
            physical,
            allowed: cpuset(host).map_or_else(|| online.clone(), |it| &it & &online),
            online,
            isolated: read_cores(host, &format!("{CPU}/isolated")).unwrap_or_default(),
            // Some kernels print `(null)` for an empty list.
            nohz_full: host.exists(&nohz_full).then(|| read_cores(host, &nohz_full).unwrap_or_default()),
            has_cpuidle: host.exists(&format!("{CPU}/cpu0/cpuidle")),
        })
    }

    /// The physical core of an online core.
    pub fn physical_of(&self, core: u32) -> Option<&PhysicalCore> {
        self.physical.iter().find(|it| it.threads.contains(&core))
    }

    /// All threads of the physical cores that match.
    pub fn select(&self, matches: impl Fn(&PhysicalCore) -> bool) -> Cores {
        let physical = self.physical.iter().filter(|it| matches(it));
        physical.flat_map(|it| &it.threads).copied().collect()
    }

    /// The online ones of `cores`, and their SMT siblings.
    pub fn with_siblings(&self, cores: &Cores) -> Cores {
        self.select(|it| !it.threads.is_disjoint(cores))
    }

    pub fn has_several_nodes(&self) -> bool {
        self.physical.windows(2).any(|it| it[0].node != it[1].node)
    }
}

/// Formats cores in the kernel's list format, such as `0-3,8`.
pub fn list(cores: &Cores) -> String {
    let cores = Vec::from_iter(cores.iter().copied());
    let ranges = cores.chunk_by(|a, b| a + 1 == *b).map(|run| match run {
        [first, .., last] => format!("{first}-{last}"),
        _ => run[0].to_string(),
    });
    ranges.collect::<Vec<_>>().join(",")
}

pub fn read_cores(host: &Host, path: &str) -> Option<Cores> {
    host.cores(path).map(Cores::from_iter)
}

fn numa_nodes(host: &Host) -> Vec<(u32, Cores)> {
    let node = |name: &String| {
        let number = name.strip_prefix("node")?.parse().ok()?;
        Some((number, read_cores(host, &format!("{NODE}/{name}/cpulist"))?))
    };
    host.names(NODE).iter().filter_map(node).collect()
}

fn l3(host: &Host, core: u32) -> Option<u32> {
    let directory = format!("{CPU}/cpu{core}/cache");
    let is_l3 = |name: &String| host.number(&format!("{directory}/{name}/level")) == Some(3);
    let name = host.names(&directory).into_iter().find(is_l3)?;
    read_cores(host, &format!("{directory}/{name}/shared_cpu_list"))?.pop_first()
}

/// Intel lists its efficiency cores. On Arm they have a lower capacity.
fn efficiency_cores(host: &Host, online: &Cores) -> Cores {
    read_cores(host, "/sys/devices/cpu_atom/cpus").unwrap_or_else(|| {
        let capacity = |core: &u32| host.number(&format!("{CPU}/cpu{core}/cpu_capacity"));
        let highest = online.iter().filter_map(capacity).max().unwrap_or(0);
        let least = highest.saturating_mul(CAPACITY_PERCENT_MIN) / 100;
        let is_slow = |core: &u32| capacity(core).is_some_and(|it| it < least);
        online.iter().copied().filter(is_slow).collect()
    })
}

/// The cpuset of this process's cgroup (version 1 or 2), or of the nearest ancestor that has one.
fn cpuset(host: &Host) -> Option<Cores> {
    host.text("/proc/self/cgroup")?.lines().find_map(|line| {
        let (controllers, group) = line.split_once(':')?.1.split_once(':')?;
        let (mount, file) = match controllers {
            "" => ("/sys/fs/cgroup", "cpuset.cpus.effective"),
            "cpuset" => ("/sys/fs/cgroup/cpuset", "cpuset.effective_cpus"),
            _ => return None,
        };
        let mut groups = Path::new(group).ancestors();
        groups.find_map(|group| read_cores(host, &format!("{mount}{}/{file}", group.display())))
    })
}

#[cfg(test)]
mod tests {
    use super::super::host::fake;
    use super::*;

    #[test]
    fn formats_ranges() {
        assert_eq!(list(&Cores::from([0, 1, 2, 5, 7, 8])), "0-2,5,7-8");
        assert_eq!(list(&Cores::new()), "");
    }

    #[test]
    fn reads_cgroup_v1_arm_capacities_and_a_null_list() {
        let (_directory, host) = fake(&[
            ("/sys/devices/system/cpu/online", "0-2"),
            ("/sys/devices/system/cpu/nohz_full", "(null)"),
            ("/sys/devices/system/cpu/cpu0/cpu_capacity", "446"),
            ("/sys/devices/system/cpu/cpu1/cpu_capacity", "1000"),
            ("/sys/devices/system/cpu/cpu2/cpu_capacity", "1024"),
            ("/proc/self/cgroup", "4:memory:/a\n3:cpuset:/docker/1\n0::/"),
            ("/sys/fs/cgroup/cpuset/cpuset.effective_cpus", "1-7"),
        ]);
        let topology = Topology::read(&host).unwrap();
        assert_eq!(list(&topology.allowed), "1-2");
        assert_eq!(list(&topology.select(|it| it.is_efficiency)), "0");
        assert_eq!(topology.nohz_full, Some(Cores::new()));
    }
}
