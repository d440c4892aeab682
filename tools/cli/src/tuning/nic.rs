//! The NIC of the clients: the devices below a bond, bridge or VLAN, their NUMA nodes and their IRQs.

use super::host::Host;
use lockstep_config::Config;
use std::collections::BTreeSet;

pub const NET: &str = "/sys/class/net";

/// The kernel's limit for stacked interfaces (`MAX_NEST_DEV`).
const DEPTH_MAX: u32 = 8;

#[derive(Clone, Debug, Default)]
pub struct Nic {
    /// Sorted by name, so that a bond's failover does not change the layout. Empty for a virtual interface.
    pub devices: Vec<Device>,
    /// The configuration names no NIC, so these are all that are up.
    pub is_assumed: bool,
}

#[derive(Clone, Debug)]
pub struct Device {
    pub name: String,
    /// `None` if the firmware reports none, as in most virtual machines.
    pub node: Option<u32>,
    /// The directory that lists its IRQs, whose numbers may change at each boot.
    pub irq_directory: Option<String>,
}

impl Nic {
    /// Reads the devices below `interface`, or else all that are up.
    ///
    /// # Errors
    /// If there is no such interface, or if none is named and the choice would matter.
    pub fn read(host: &Host, interface: Option<&str>) -> Result<Self, String> {
        let all = host.names(NET);
        let mut names = BTreeSet::new();
        match interface {
            Some(name) if all.iter().any(|it| it == name) => {
                add_physical(host, name, DEPTH_MAX, &mut names);
            }
            Some(name) => {
                let all = all.join(", ");
                return Err(format!("this host has no interface {name:?}, only {all}"));
            }
            None => names.extend(interfaces_up(host)),
        }
        let nic =
            Self { devices: names.into_iter().map(|it| device(host, it)).collect(), is_assumed: interface.is_none() };
        if nic.is_assumed && nic.spans_nodes() {
            return Err(format!("network.listen identifies no NIC, and {} are on different NUMA nodes", nic.names()));
        }
        Ok(nic)
    }

    /// The NUMA node of the first device that has one.
    pub fn node(&self) -> Option<u32> {
        self.devices.iter().find_map(|it| it.node)
    }

    pub fn spans_nodes(&self) -> bool {
        let mut nodes = self.devices.iter().filter_map(|it| it.node);
        nodes.any(|node| Some(node) != self.node())
    }

    pub fn names(&self) -> String {
        let names = self.devices.iter().map(|it| it.name.as_str());
        names.collect::<Vec<_>>().join(", ")
    }
}

/// The interface on which clients reach this node: `network.interface`, or the one with the listen address, or with the
/// advertised address if that is a wildcard. `None` if the configuration does not identify one, as with loopback.
///
/// # Errors
/// If the listen address is not one of this host.
pub fn client_interface(config: &Config) -> Result<Option<String>, String> {
    let listen = config.network.listen.ip().to_canonical();
    if config.network.interface.is_some() || listen.is_loopback() {
        return Ok(config.network.interface.clone());
    }
    let all = lockstep_xdp::interfaces().map_err(|e| format!("cannot list the interfaces: {e}"))?;
    let holder = |ip| all.into_iter().find(|it| it.address == Some(ip));
    if listen.is_unspecified() {
        let this = config.cluster.this_node();
        let advertised = this.and_then(|it| it.clients.socket_addr());
        return Ok(advertised.and_then(|it| holder(it.ip())).map(|it| it.name));
    }
    let found = holder(listen).map(|it| Some(it.name));
    found.ok_or_else(|| format!("no interface of this host has {listen} (network.listen)"))
}

/// Physical interfaces that are up.
pub fn interfaces_up(host: &Host) -> Vec<String> {
    let names = host.names(NET).into_iter();
    names
        .filter(|name| host.exists(&format!("{NET}/{name}/device")))
        .filter(|name| host.text(&format!("{NET}/{name}/operstate")).as_deref() != Some("down"))
        .collect()
}

fn add_physical(host: &Host, name: &str, depth: u32, names: &mut BTreeSet<String>) {
    if host.exists(&format!("{NET}/{name}/device")) {
        names.insert(name.to_owned());
    }
    for entry in host.names(&format!("{NET}/{name}")) {
        if let Some(lower) = entry.strip_prefix("lower_").filter(|_| depth > 0) {
            add_physical(host, lower, depth - 1, names);
        }
    }
}

fn device(host: &Host, name: String) -> Device {
    // The PCI function of a virtio NIC is the parent of its device.
    let find = |file: &str| {
        let paths = ["device", "device/.."].map(|it| format!("{NET}/{name}/{it}/{file}"));
        paths.into_iter().find(|path| host.exists(path))
    };
    // Without a node, the file has -1.
    let node = find("numa_node").and_then(|path| host.text(&path)?.parse().ok());
    let irq_directory = find("msi_irqs");
    Device { name, node, irq_directory }
}

#[cfg(test)]
mod tests {
    use super::super::fixtures;
    use super::super::host::fake;
    use super::*;

    #[test]
    fn lists_only_physical_interfaces_that_are_up() {
        let (_directory, host) = fake(&[
            ("/sys/class/net/lo/operstate", "unknown"),
            ("/sys/class/net/eth0/operstate", "up"),
            ("/sys/class/net/eth0/device/vendor", "1"),
            ("/sys/class/net/eth1/operstate", "down"),
            ("/sys/class/net/eth1/device/vendor", "1"),
        ]);
        assert_eq!(interfaces_up(&host), ["eth0"]);
    }

    #[test]
    fn follows_a_vlan_and_a_bond_and_does_not_guess_between_nodes() {
        let xeon = fixtures::xeon();
        let host = &xeon.host;
        let nic = Nic::read(host, Some("bond0.7")).unwrap();
        assert_eq!((&*nic.names(), nic.node()), ("ens1f0, ens1f1", Some(1)));
        let why = Nic::read(host, None).unwrap_err();
        assert!(why.contains("eno1, ens1f0, ens1f1 are on different"), "{why}");
        let why = Nic::read(host, Some("../net")).unwrap_err();
        assert!(why.contains("only bond0, bond0.7, eno1"), "{why}");
    }

    #[test]
    fn finds_the_interface_of_the_configuration() {
        let of = |network: &str| {
            let text = format!("[data]\ndirectory = \"d\"\n[network]\n{network}");
            client_interface(&Config::parse(&text).unwrap())
        };
        assert_eq!(of("listen = '127.0.0.1:1'"), Ok(None));
        assert_eq!(of("listen = '0.0.0.0:1'"), Ok(None));
        let foreign = "listen = '240.0.0.1:1'";
        assert!(of(foreign).unwrap_err().contains("240.0.0.1"));
        let named = of(&format!("{foreign}\ninterface = 'eth7'"));
        assert_eq!(named, Ok(Some("eth7".to_owned())));
    }
}
