//! Checks whether the bypass can work on a NIC of this host, and what would make it faster.
//!
//! What can be tried without side effects is tried (`self_test`). The NIC's settings are only read: attaching a program
//! makes some drivers reset their link.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use rustix::process::{Resource, getrlimit};

use crate::error::BypassError;
use crate::kernel::bpf;
use crate::kernel::capabilities::{self, CAP_BPF, CAP_IPC_LOCK, CAP_NET_ADMIN, CAP_NET_RAW, CAP_SYS_ADMIN};
use crate::kernel::netlink::{self, Link, XdpSupport};
use crate::kernel::nic::{Nic, NicSettings, address_of, nic_of};
use crate::kernel::queue::Sizes;
use crate::kernel::tcp_repair::FallbackError;
use crate::self_test::{self, Conntrack};

const CONNECTION_TRACKING: &str = "connection tracking";

/// How a property of the host suits the bypass.
#[derive(Copy, Clone, Eq, PartialEq, Debug)]
pub enum PreflightStatus {
    Good,
    /// The bypass works, but gains less than it could.
    Slow,
    /// The bypass cannot work.
    Impossible,
    /// The host does not report the property.
    Unknown,
}

/// One property of the host or the NIC.
#[derive(Clone, Eq, PartialEq, Debug)]
pub struct PreflightFinding {
    /// The property.
    pub name: &'static str,
    pub status: PreflightStatus,
    /// What was found, and why it matters.
    pub what: String,
    /// What an operator can do. Empty if nothing is wrong.
    pub remedy: String,
}

impl PreflightFinding {
    /// The name of the finding that no XDP program is attached to the NIC.
    pub const OTHER_PROGRAM: &str = "other XDP program";

    fn new(name: &'static str, status: PreflightStatus, what: impl Into<String>) -> Self {
        Self { name, status, what: what.into(), remedy: String::new() }
    }

    fn with_remedy(mut self, remedy: impl Into<String>) -> Self {
        self.remedy = remedy.into();
        self
    }
}

/// The inputs of the checks.
#[derive(Clone, Debug)]
struct Facts {
    nic: Nic,
    /// The address to which clients connect, and the NIC that has it. `None` if the venue listens on every address.
    address: Option<(IpAddr, Option<String>)>,
    /// Effective capabilities, one bit each.
    capabilities: Option<u64>,
    memory_lock_bytes: u64,
    link: Option<Link>,
    /// Name of the attached program.
    program: Option<String>,
    support: Option<XdpSupport>,
    settings: NicSettings,
}

/// Examines this host and the NIC `name`. `listen`: where clients connect, if it is known.
#[must_use]
pub fn run_preflight(name: &str, listen: Option<SocketAddr>) -> Vec<PreflightFinding> {
    let nic = match Nic::named(name) {
        Ok(nic) => nic,
        Err(error) => {
            let what = format!("{name}: {error}");
            let finding = PreflightFinding::new("nic", PreflightStatus::Impossible, what);
            return vec![
                finding.with_remedy("set network.interface or bypass_interface to a NIC that `ip link` lists"),
            ];
        }
    };
    let link = netlink::link(nic.index).ok();
    let program = link.as_ref().and_then(|link| link.program);
    let address = listen.map(|listen| listen.ip().to_canonical()).filter(|address| !address.is_unspecified());
    let facts = Facts {
        address: address.map(|address| (address, nic_of(Some(address)).ok())),
        capabilities: capabilities::effective(),
        memory_lock_bytes: getrlimit(Resource::Memlock).current.unwrap_or(u64::MAX),
        program: program.and_then(|id| bpf::program_name(id).ok()),
        support: netlink::xdp_support(nic.index).ok().flatten(),
        settings: NicSettings::of(name).unwrap_or_default(),
        link,
        nic,
    };
    let mut findings = evaluate(&facts);
    findings.extend(run_self_test(&facts, listen.map_or(0, |it| it.port())));
    findings
}

/// Returns an error that names everything that makes the bypass impossible on this NIC.
///
/// # Errors
/// [`BypassError::Impossible`].
pub fn require_bypass(nic: &str, listen: Option<SocketAddr>) -> Result<(), BypassError> {
    await_detach(nic);
    require(nic, run_preflight(nic, listen))
}

/// Like [`require_bypass`], for links. Connection tracking is checked for each link instead, because its ports are not
/// known yet.
pub(crate) fn require_link_bypass(nic: &str) -> Result<(), BypassError> {
    await_detach(nic);
    let mut findings = run_preflight(nic, None);
    findings.retain(|finding| finding.name != CONNECTION_TRACKING);
    require(nic, findings)
}

fn require(nic: &str, findings: Vec<PreflightFinding>) -> Result<(), BypassError> {
    let failures: Vec<_> = findings
        .into_iter()
        .filter(|it| it.status == PreflightStatus::Impossible)
        .map(|it| format!("{}: {} ({})", it.name, it.what, it.remedy))
        .collect();
    if failures.is_empty() {
        return Ok(());
    }
    Err(BypassError::Impossible { nic: nic.to_owned(), failures: failures.join("; ") })
}

/// The kernel detaches the program of a killed venue a moment after its end.
fn await_detach(nic: &str) {
    const TRIES: u32 = 50;
    const WAIT: Duration = Duration::from_millis(10);
    for _ in 0..TRIES {
        let link = Nic::named(nic).and_then(|nic| netlink::link(nic.index));
        if !link.is_ok_and(|link| link.program.is_some()) {
            return;
        }
        std::thread::sleep(WAIT);
    }
}

fn evaluate(facts: &Facts) -> Vec<PreflightFinding> {
    vec![
        locked_memory(facts),
        kind(facts),
        address(facts),
        other_program(facts),
        mtu(&facts.nic),
        mode(facts),
        zero_copy(facts),
        queues(&facts.nic),
        offloads(facts),
        attaching(&facts.nic),
        capture_warning(),
    ]
}

/// Stops at the first failure, because the later steps would fail for the same reason.
fn run_self_test(facts: &Facts, port: u16) -> Vec<PreflightFinding> {
    const PROGRAM: &str = "XDP program";
    const FALLBACK: &str = "kernel fallback";
    if let Err(error) = self_test::load_program() {
        let remedy = "use Linux 6.1 or later with CONFIG_XDP_SOCKETS, and let seccomp and security modules allow bpf(2) and AF_XDP";
        return vec![failed(PROGRAM, error, facts, remedy)];
    }
    let mut findings = vec![PreflightFinding::new(PROGRAM, PreflightStatus::Good, "loaded")];
    // These have their own findings.
    if [kind(facts), address(facts)].map(|it| it.status).contains(&PreflightStatus::Impossible) {
        return findings;
    }
    let Nic { name, index, .. } = &facts.nic;
    let listen = facts.address.as_ref().map(|(address, _)| *address);
    let Some(ip) = listen.or_else(|| address_of(name).map(IpAddr::V4)) else {
        let what = "cannot be tested, because this host has no IPv4 address for clients";
        let finding = PreflightFinding::new(FALLBACK, PreflightStatus::Impossible, what);
        findings.push(finding.with_remedy(format!("ip address add ADDRESS dev {name}")));
        return findings;
    };
    let venue = SocketAddr::new(ip, port);
    match self_test::fall_back(venue, *index).and_then(|()| self_test::conntrack(venue)) {
        Ok(conntrack) => {
            let what = format!("a test connection of {ip} fell back and continued");
            findings.push(PreflightFinding::new(FALLBACK, PreflightStatus::Good, what));
            findings.push(connection_tracking(conntrack, port));
        }
        Err(error) => {
            let remedy = format!("{name} and lo must be up and {ip} local, and the firewall must accept packets on lo");
            findings.push(failed(FALLBACK, error, facts, &remedy));
        }
    }
    findings
}

/// A failed step of the self-test. If missing capabilities explain it, they replace `remedy`.
fn failed(name: &'static str, error: FallbackError, facts: &Facts, remedy: &str) -> PreflightFinding {
    let needed = [("CAP_BPF", CAP_BPF | CAP_SYS_ADMIN), ("CAP_NET_ADMIN", CAP_NET_ADMIN), ("CAP_NET_RAW", CAP_NET_RAW)];
    let is_missing = |any_of| facts.capabilities.is_some_and(|held| held & any_of == 0);
    let missing: Vec<_> = needed.into_iter().filter_map(|(name, any_of)| is_missing(any_of).then_some(name)).collect();
    if missing.is_empty() || ![libc::EPERM, libc::EACCES].contains(&error.errno) {
        return PreflightFinding::new(name, PreflightStatus::Impossible, error.to_string()).with_remedy(remedy);
    }
    let what = format!("{error}; this process lacks {}", missing.join(", "));
    PreflightFinding::new(name, PreflightStatus::Impossible, what)
        .with_remedy("systemd: AmbientCapabilities=CAP_BPF CAP_NET_ADMIN CAP_NET_RAW, or run as root")
}

fn locked_memory(facts: &Facts) -> PreflightFinding {
    const NAME: &str = "locked memory";
    let nic_ring = facts.settings.receive_ring.map(|(present, _)| present);
    let queues = facts.nic.queues;
    let needed = Sizes::new(queues, nic_ring).bytes() as u64 * u64::from(queues);
    let has_no_limit = facts.capabilities.is_some_and(|held| held & CAP_IPC_LOCK != 0);
    if has_no_limit || facts.memory_lock_bytes >= needed {
        let what = format!("{needed} bytes for frames are allowed");
        return PreflightFinding::new(NAME, PreflightStatus::Good, what);
    }
    let limit = facts.memory_lock_bytes;
    let what = format!("the limit is {limit} bytes, frames need {needed}");
    let kib = needed.div_ceil(1024);
    PreflightFinding::new(NAME, PreflightStatus::Impossible, what)
        .with_remedy(format!("ulimit -l {kib} (systemd: LimitMEMLOCK={needed})"))
}

fn kind(facts: &Facts) -> PreflightFinding {
    const NAME: &str = "kind of NIC";
    let Some(link) = &facts.link else {
        return PreflightFinding::new(NAME, PreflightStatus::Unknown, "the kernel does not report it");
    };
    let impossible =
        |what: &str, remedy: &str| PreflightFinding::new(NAME, PreflightStatus::Impossible, what).with_remedy(remedy);
    match link.kind.as_str() {
        _ if facts.nic.name == "lo" => {
            impossible("the loopback device is not supported", "let clients connect to the address of a NIC")
        }
        "vlan" => impossible(
            "a VLAN: packets reach the NIC with a tag",
            "let the switch remove the tag, and assign the address to the NIC itself",
        ),
        "bond" | "team" | "bridge" => impossible(
            "a bond, team or bridge: packets arrive at its ports",
            "assign the clients' address to only one NIC",
        ),
        _ if link.has_master => {
            impossible("it is a part of a bond or a bridge", "assign the clients' address to only one NIC")
        }
        _ => {
            let driver = &facts.nic.driver;
            PreflightFinding::new(NAME, PreflightStatus::Good, format!("driver {driver:?}"))
        }
    }
}

/// Requests arrive through the NIC that has their address, unless they are routed differently.
fn address(facts: &Facts) -> PreflightFinding {
    const NAME: &str = "listen address";
    let own = &facts.nic.name;
    let Some((address, holder)) = &facts.address else {
        let what = "the venue listens on every address; clients over IPv6 stay with the kernel";
        return PreflightFinding::new(NAME, PreflightStatus::Unknown, what);
    };
    if address.is_ipv6() {
        let what = format!("{address}: clients over IPv6 stay with the kernel");
        return PreflightFinding::new(NAME, PreflightStatus::Impossible, what)
            .with_remedy("give network.listen an IPv4 address");
    }
    match holder.as_deref() {
        Some(holder) if holder == own => PreflightFinding::new(NAME, PreflightStatus::Good, address.to_string()),
        // Some hosts have an address on the loopback device, and routers send its packets to all their NICs.
        None | Some("lo") => {
            let what = format!("{address} works only if its packets are routed to this NIC");
            PreflightFinding::new(NAME, PreflightStatus::Unknown, what)
        }
        Some(holder) => {
            let what = format!("{holder} has {address}, so requests do not come through {own}");
            PreflightFinding::new(NAME, PreflightStatus::Impossible, what)
                .with_remedy(format!("name {holder} in network.interface, or for peers in cluster.bypass_interface"))
        }
    }
}

fn other_program(facts: &Facts) -> PreflightFinding {
    const NAME: &str = PreflightFinding::OTHER_PROGRAM;
    let Some(link) = &facts.link else {
        return PreflightFinding::new(NAME, PreflightStatus::Unknown, "the kernel does not report it");
    };
    let Some(number) = link.program else {
        return PreflightFinding::new(NAME, PreflightStatus::Good, "none");
    };
    let nic = &facts.nic.name;
    let name = facts.program.as_deref();
    if name == Some(bpf::PROGRAM_NAME) {
        return PreflightFinding::new(
            NAME,
            PreflightStatus::Impossible,
            "a running venue uses this NIC; only one process can",
        )
        .with_remedy("stop the other venue, or use another NIC");
    }
    let name = name.unwrap_or("its name needs CAP_SYS_ADMIN");
    let what = format!("program {number} ({name}) is attached");
    PreflightFinding::new(NAME, PreflightStatus::Impossible, what)
        .with_remedy(format!("stop what attached it (`bpftool net`), or `ip link set {nic} xdp off`"))
}

fn mtu(nic: &Nic) -> PreflightFinding {
    const NAME: &str = "MTU";
    const MTU_MAX: u32 = 1_500;
    if nic.mtu <= MTU_MAX {
        return PreflightFinding::new(NAME, PreflightStatus::Good, nic.mtu.to_string());
    }
    let what = format!("{}: longer packets than {MTU_MAX} do not fit", nic.mtu);
    PreflightFinding::new(NAME, PreflightStatus::Impossible, what)
        .with_remedy(format!("ip link set {} mtu {MTU_MAX}", nic.name))
}

fn mode(facts: &Facts) -> PreflightFinding {
    const NAME: &str = "native XDP";
    match facts.support {
        None => PreflightFinding::new(NAME, PreflightStatus::Unknown, "only Linux 6.3 and later report it"),
        Some(support) if support.is_native => {
            PreflightFinding::new(NAME, PreflightStatus::Good, "the NIC's driver runs the program")
        }
        Some(_) => {
            let what = "not supported by the NIC's driver: the kernel copies each packet first";
            PreflightFinding::new(NAME, PreflightStatus::Slow, what)
                .with_remedy("use a NIC with native XDP (Intel ice, i40e, igc; NVIDIA mlx5)")
        }
    }
}

fn zero_copy(facts: &Facts) -> PreflightFinding {
    const NAME: &str = "zero copy";
    match facts.support {
        None => PreflightFinding::new(NAME, PreflightStatus::Unknown, "only Linux 6.3 and later report it"),
        Some(support) if support.is_zero_copy => {
            PreflightFinding::new(NAME, PreflightStatus::Good, "the NIC writes into the venue's memory")
        }
        Some(_) => {
            let what = "not supported by the NIC's driver: each packet is copied, each response needs a system call";
            PreflightFinding::new(NAME, PreflightStatus::Slow, what)
                .with_remedy("use a NIC with AF_XDP zero copy (Intel ice, i40e, igc; NVIDIA mlx5)")
        }
    }
}

fn queues(nic: &Nic) -> PreflightFinding {
    const NAME: &str = "receive queues";
    /// With more, polling each of them in each duty cycle takes longer than a packet.
    const QUEUES_MAX: u32 = 8;
    if nic.queues <= QUEUES_MAX {
        return PreflightFinding::new(NAME, PreflightStatus::Good, nic.queues.to_string());
    }
    let what = format!("{}: the venue polls each of them in every duty cycle", nic.queues);
    PreflightFinding::new(NAME, PreflightStatus::Slow, what)
        .with_remedy(format!("ethtool -L {} combined {QUEUES_MAX}", nic.name))
}

fn offloads(facts: &Facts) -> PreflightFinding {
    // An old kernel does not report it. Then start-up shows whether the NIC's driver accepts the
    // program.
    let is_native = facts.support.is_none_or(|support| support.is_native);
    merged_packets(&facts.nic, &facts.settings, is_native)
}

/// Merged packets are too long for the frames in user space, and the kernel drops them. With native XDP, the program
/// sees packets before generic receive offload merges them.
fn merged_packets(nic: &Nic, settings: &NicSettings, is_native: bool) -> PreflightFinding {
    const NAME: &str = "merged packets";
    let nic = &nic.name;
    if settings.large_receive_offload == Some(true) {
        let what = "the NIC merges packets (LRO), and merged ones would be lost";
        return PreflightFinding::new(NAME, PreflightStatus::Impossible, what)
            .with_remedy(format!("ethtool -K {nic} lro off"));
    }
    match settings.receive_offload {
        None => PreflightFinding::new(NAME, PreflightStatus::Unknown, "the NIC's driver does not report it"),
        Some(true) if !is_native => {
            let what = "without native XDP, the kernel merges packets (GRO), and merged ones would be lost";
            PreflightFinding::new(NAME, PreflightStatus::Impossible, what)
                .with_remedy(format!("ethtool -K {nic} gro off"))
        }
        Some(_) => PreflightFinding::new(NAME, PreflightStatus::Good, "packets arrive as they were sent"),
    }
}

/// Checks whether generic XDP can be used, because the NIC's driver has refused native XDP with `refused`.
pub(crate) fn require_whole_packets(nic: &Nic, settings: &NicSettings, refused: &io::Error) -> Result<(), BypassError> {
    let finding = merged_packets(nic, settings, false);
    if finding.status != PreflightStatus::Impossible {
        return Ok(());
    }
    let what = finding.what;
    let remedy = finding.remedy;
    Err(BypassError::Impossible {
        nic: nic.name.clone(),
        failures: format!("the NIC's driver refuses native XDP ({refused}); {what} ({remedy})"),
    })
}

/// Conntrack does not see bypassed packets. After a fallback, their successors are outside the window that it expects,
/// so a stateful firewall drops them and the session hangs.
fn connection_tracking(conntrack: Conntrack, port: u16) -> PreflightFinding {
    const NAME: &str = CONNECTION_TRACKING;
    const SYSCTL: &str = "sysctl -w net.netfilter.nf_conntrack_tcp_be_liberal=1";
    const EFFECT: &str = "a stateful firewall would drop a session's packets after a fallback";
    let good = |what| PreflightFinding::new(NAME, PreflightStatus::Good, what);
    let impossible = |cause| PreflightFinding::new(NAME, PreflightStatus::Impossible, format!("{cause}, so {EFFECT}"));
    match conntrack {
        Conntrack::Untracked => good("the venue's port is not tracked"),
        Conntrack::Liberal => good("conntrack does not check sequence numbers"),
        Conntrack::Strict if port == 0 => impossible("conntrack checks sequence numbers").with_remedy(SYSCTL),
        Conntrack::Strict => impossible("conntrack checks sequence numbers")
            .with_remedy(format!("{SYSCTL}, or exempt port {port} with notrack rules as in docs/how-to/bypass.md")),
        Conntrack::Untestable => {
            impossible("conntrack is in use and strict, and ignores the test connection on lo").with_remedy(SYSCTL)
        }
    }
}

/// Operators should learn this before an incident, not when packets are missing from a capture.
fn capture_warning() -> PreflightFinding {
    let what = "do not see the packets of these connections; `lockstep admin capture` does";
    PreflightFinding::new("firewall and tcpdump", PreflightStatus::Good, what)
}

const ATTACHING: &str = "start of the bypass";

/// Only attaching would show whether the link resets, and that could interrupt all traffic on the
/// NIC.
fn attaching(nic: &Nic) -> PreflightFinding {
    if nic.driver == "veth" {
        return PreflightFinding::new(ATTACHING, PreflightStatus::Good, "a virtual NIC has no link to reset");
    }
    let what = "some drivers reset the link for seconds when the venue starts or stops: do both outside trading hours";
    PreflightFinding::new(ATTACHING, PreflightStatus::Unknown, what)
}

#[cfg(test)]
mod tests {
    use super::*;

    const ALL: u64 = u64::MAX;

    /// A host on which everything is right.
    fn good() -> Facts {
        Facts {
            nic: Nic { name: "eth0".into(), index: 2, driver: "ice".into(), queues: 4, mtu: 1_500, node: None },
            address: Some((IpAddr::from([192, 0, 2, 10]), Some("eth0".into()))),
            capabilities: Some(ALL),
            memory_lock_bytes: 0,
            link: Some(Link::default()),
            program: None,
            support: Some(XdpSupport { is_native: true, is_zero_copy: true }),
            settings: NicSettings {
                receive_offload: Some(true),
                large_receive_offload: Some(false),
                ..NicSettings::default()
            },
        }
    }

    #[test]
    fn each_property_that_is_wrong_is_named_with_a_remedy() {
        let is_good = |finding: &PreflightFinding| match finding.name {
            ATTACHING => finding.status == PreflightStatus::Unknown,
            _ => finding.status == PreflightStatus::Good,
        };
        assert!(evaluate(&good()).iter().all(is_good), "{:?}", evaluate(&good()));
        type Case = (&'static str, PreflightStatus, &'static str, fn(&mut Facts));
        let cases: [Case; 14] = [
            ("locked memory", PreflightStatus::Impossible, "LimitMEMLOCK", |f| {
                f.capabilities = Some(ALL & !CAP_IPC_LOCK);
            }),
            ("kind of NIC", PreflightStatus::Impossible, "address", |f| {
                f.nic.name = "lo".into();
            }),
            ("kind of NIC", PreflightStatus::Impossible, "tag", |f| {
                f.link.as_mut().unwrap().kind = "vlan".into();
            }),
            ("kind of NIC", PreflightStatus::Impossible, "one NIC", |f| {
                f.link.as_mut().unwrap().has_master = true;
            }),
            ("other XDP program", PreflightStatus::Impossible, "xdp off", |f| {
                f.link.as_mut().unwrap().program = Some(7);
            }),
            ("other XDP program", PreflightStatus::Impossible, "venue", |f| {
                f.link.as_mut().unwrap().program = Some(7);
                f.program = Some(bpf::PROGRAM_NAME.into());
            }),
            // Regression: the NIC of another address was configured. The preflight check passed,
            // and no session was ever bypassed.
            ("listen address", PreflightStatus::Impossible, "eth1", |f| {
                f.address.as_mut().unwrap().1 = Some("eth1".into());
            }),
            // Regression: a venue listened on an IPv6 address. The preflight check did not fail,
            // and no session was ever bypassed.
            ("listen address", PreflightStatus::Impossible, "IPv4", |f| {
                f.address = Some((IpAddr::from([0x2001, 0xdb8, 0, 0, 0, 0, 0, 1]), None));
            }),
            ("MTU", PreflightStatus::Impossible, "mtu 1500", |f| f.nic.mtu = 9_000),
            ("native XDP", PreflightStatus::Slow, "native", |f| {
                f.support = Some(XdpSupport::default());
                f.settings.receive_offload = Some(false);
            }),
            ("zero copy", PreflightStatus::Slow, "zero copy", |f| {
                f.support.as_mut().unwrap().is_zero_copy = false;
            }),
            ("receive queues", PreflightStatus::Slow, "combined", |f| f.nic.queues = 64),
            ("merged packets", PreflightStatus::Impossible, "lro off", |f| {
                f.settings.large_receive_offload = Some(true);
            }),
            // Regression: a client wrote 30 orders at once, and their merged packet was dropped. The check reported
            // only "slow".
            ("merged packets", PreflightStatus::Impossible, "gro off", |f| {
                f.support.as_mut().unwrap().is_native = false;
            }),
        ];
        for (name, status, remedy, mutate) in cases {
            let mut facts = good();
            mutate(&mut facts);
            let findings = evaluate(&facts);
            let found = findings.iter().find(|finding| finding.name == name);
            let found = found.expect(name);
            assert_eq!(found.status, status, "{found:?}");
            assert!(found.remedy.contains(remedy), "{found:?}");
        }
    }

    #[test]
    fn a_nic_which_does_not_exist_is_named() {
        let error = require_bypass("lockstep-none", None).unwrap_err().to_string();
        assert!(error.contains("lockstep-none"), "{error}");
        assert!(error.contains("network.interface"), "{error}");
    }
}
