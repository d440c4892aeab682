//! Chooses the cores of the spinning threads.
//!
//! **Invariants:** no two of them share a physical core, none shares one with core 0, and a physical core is left for
//! all other threads. Isolating the chosen cores does not change the choice.

use super::topology::{Cores, PhysicalCore, Topology, list};
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// Physical cores left for the kernel, IRQs and workers before a second thread spins. With only one, a snapshot would
/// delay logins and the next journal segment.
const HOUSEKEEPING_CORES: usize = 2;

/// The cores of the spinning threads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Layout {
    /// Order entry, sequencer, consensus and engine.
    pub orders: u32,
    /// Journal and stream store. On a small host they share the thread of the orders.
    pub journal: Option<u32>,
    /// The publisher. On a small host it is not pinned, and parks.
    pub publisher: Option<u32>,
}

/// A physical core that may spin, and the thread of it that would.
type Candidate<'a> = (u32, &'a PhysicalCore);

impl Layout {
    /// # Errors
    /// If the host, or this process's cpuset, is too small.
    pub fn new(topology: &Topology, nic_node: Option<u32>, has_feed: bool) -> Result<Self, String> {
        let usable = usable_count(topology);
        let spare = usable.saturating_sub(HOUSEKEEPING_CORES).max(1);
        let count = spare.min(2 + usize::from(has_feed));
        let is_isolated = |(core, _): &&Candidate| topology.isolated.contains(core);
        let first_l3 = topology.physical.first().map(|it| it.l3);
        let rank = |pool: &Vec<Candidate>| {
            let isolated = pool.iter().filter(is_isolated).count();
            (
                Reverse(pool.len().min(count)),
                Reverse(isolated.min(count)),
                // The kernel's own work on core 0 evicts lines from its L3 cache.
                Some(pool[0].1.l3) == first_l3,
                pool[0].0,
            )
        };
        let pools = pools(&candidates(topology, nic_node), count);
        let Some(mut pool) = pools.into_iter().min_by_key(rank).filter(|_| usable >= 2) else {
            return Err(format!(
                "a tuned layout needs a physical core to spin on, besides those that the kernel and the workers use. This \
                 process may use only core(s) {}, on {usable} physical core(s)",
                list(&topology.allowed)
            ));
        };
        pool.sort_by_key(|it| (!is_isolated(&it), it.0));
        // Roles follow the numbers of the cores, because the order above changes with their isolation.
        let mut cores: Cores = pool.iter().take(count).map(|it| it.0).collect();
        Ok(Self {
            orders: cores.pop_first().expect("a pool is not empty"),
            journal: cores.pop_first(),
            publisher: cores.pop_first(),
        })
    }

    /// The cores of the order path.
    pub fn order_path(&self) -> Cores {
        self.journal.into_iter().chain([self.orders]).collect()
    }

    pub fn cores(&self) -> Cores {
        self.order_path().into_iter().chain(self.publisher).collect()
    }
}

/// The number of physical cores on which this process may run.
pub fn usable_count(topology: &Topology) -> usize {
    let is_usable = |it: &&PhysicalCore| !it.threads.is_disjoint(&topology.allowed);
    topology.physical.iter().filter(is_usable).count()
}

/// The best class of cores that the host has: performance cores first, then those on the NIC's node, then those whose
/// SMT siblings are in the cpuset too.
fn candidates(topology: &Topology, nic_node: Option<u32>) -> Vec<Candidate<'_>> {
    // The kernel needs one core that is not isolated, even if core 0 is.
    let mut kernel = Cores::from([0]);
    kernel.extend(topology.online.difference(&topology.isolated).next());
    let physical = topology.physical.iter();
    let mut all: Vec<Candidate> = physical
        .filter(|it| it.threads.is_disjoint(&kernel))
        .filter_map(|it| Some((*it.threads.intersection(&topology.allowed).next()?, it)))
        .collect();
    let class = |(_, it): &Candidate| {
        let is_remote = nic_node.is_some_and(|node| node != it.node);
        let is_shared = !it.threads.is_subset(&topology.allowed);
        (it.is_efficiency, is_remote, is_shared)
    };
    let best = all.iter().map(class).min();
    all.retain(|it| Some(class(it)) == best);
    all
}

/// Groups the candidates by L3 cache. If no cache has two of them, as in some virtual machines, by NUMA node.
fn pools<'a>(candidates: &[Candidate<'a>], count: usize) -> Vec<Vec<Candidate<'a>>> {
    let group = |by_l3: bool| {
        let mut pools = BTreeMap::<_, Vec<_>>::new();
        for &(core, physical) in candidates {
            let key = (physical.node, physical.l3.filter(|_| by_l3));
            pools.entry(key).or_default().push((core, physical));
        }
        pools.into_values().collect::<Vec<_>>()
    };
    let by_l3 = group(true);
    if by_l3.iter().any(|pool| pool.len() >= count.min(2)) { by_l3 } else { group(false) }
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::{self, Fixture};
    use super::super::nic::Nic;
    use super::super::settings::Settings;
    use super::*;
    use proptest::prelude::*;

    fn cores_on(fixture: &Fixture) -> Result<String, String> {
        let node = Nic::read(&fixture.host, fixture.interface)?.node();
        let layout = Layout::new(&Topology::read(&fixture.host).unwrap(), node, true)?;
        Ok(list(&layout.cores()))
    }

    #[test]
    fn realistic_hosts() {
        for (fixture, expected, why) in [
            (fixtures::xeon(), "1,3,5", "the odd cores are on the NIC's node"),
            (fixtures::epyc(), "4-6", "one L3, and not that of core 0"),
            (fixtures::cloud(), "1-2", "two of four physical cores are left"),
            (fixtures::laptop(), "2", "the only other performance core"),
            (fixtures::container(), "10-11", "whole cores of the cpuset"),
            (fixtures::flat(2), "1", "the smallest host"),
            (fixtures::flat(8), "1-3", "no L3 is shared"),
        ] {
            assert_eq!(cores_on(&fixture).as_deref(), Ok(expected), "{why}");
        }
    }

    #[test]
    fn prefers_isolated_cores_unless_they_are_remote() {
        let xeon = fixtures::xeon();
        xeon.write("/sys/devices/system/cpu/isolated", "2,4,6,13,15");
        assert_eq!(cores_on(&xeon).unwrap(), "1,13,15");
        let epyc = fixtures::epyc();
        epyc.write("/sys/devices/system/cpu/isolated", "12-15");
        assert_eq!(cores_on(&epyc).unwrap(), "12-14");
    }

    #[test]
    fn one_physical_core_is_too_small() {
        let cloud = fixtures::cloud();
        cloud.write("/sys/devices/system/cpu/online", "0,4");
        let why = cores_on(&cloud).unwrap_err();
        assert!(why.contains("only core(s) 0,4, on 1 physical"), "{why}");
        assert!(cores_on(&fixtures::flat(1)).is_err());
    }

    /// All cores, none, or a random subset.
    fn subset() -> impl Strategy<Value = u64> {
        prop_oneof![Just(0), Just(u64::MAX), any::<u64>()]
    }

    prop_compose! {
        fn topologies()(
            count in 1..=24u32, smt in 1..=2u32, per_l3 in 1..=8u32, l3s_per_node in 1..=4u32,
            performance in 1..=32u32, forbidden in subset(), isolated in subset(),
        ) -> Topology {
            let physical = (0..count).map(|core| PhysicalCore {
                threads: (0..smt).map(|thread| core + thread * count).collect(),
                node: core / per_l3 / l3s_per_node,
                l3: Some(core / per_l3 * per_l3),
                is_efficiency: core >= performance,
            });
            let of = |mask: u64| (0..count * smt).filter(|it| mask >> it & 1 == 1).collect::<Cores>();
            // The kernel never isolates all cores.
            let isolated = Some(of(isolated)).filter(|it| *it != of(u64::MAX));
            Topology {
                physical: physical.collect(),
                online: of(u64::MAX),
                allowed: of(!forbidden),
                isolated: isolated.unwrap_or_else(|| of(!1)),
                nohz_full: None,
                has_cpuidle: false,
            }
        }
    }

    proptest! {
        #[test]
        fn invariants_hold_on_any_topology(
            topology in topologies(), node in proptest::option::of(0..3u32), has_feed: bool,
        ) {
            let Ok(layout) = Layout::new(&topology, node, has_feed) else {
                prop_assert!(usable_count(&topology) <= 2);
                return Ok(());
            };
            let cores = layout.cores();
            let reserved = topology.with_siblings(&cores);
            prop_assert!(cores.is_subset(&topology.allowed) && !reserved.contains(&0));
            prop_assert!(!topology.allowed.is_subset(&reserved), "workers have no core");
            prop_assert!(has_feed || layout.publisher.is_none());
            for physical in &topology.physical {
                prop_assert!(physical.threads.intersection(&cores).count() <= 1);
            }
            let settings = Settings::new(&topology, &cores, layout.orders);
            prop_assert!(!settings.nic_cores.is_empty() && settings.nic_cores.is_disjoint(&reserved));
            let rebooted = Topology { isolated: settings.isolated.clone(), ..topology };
            prop_assert_eq!(Layout::new(&rebooted, node, has_feed), Ok(layout));
            prop_assert_eq!(Settings::new(&rebooted, &cores, layout.orders), settings);
        }
    }
}
