//! Kernel bypass preflight checks for the NICs of clients and peers, and their settings for polling. They load the XDP
//! program and perform one fallback, but attach nothing to a NIC.

use super::finding::Finding;
use super::host::Host;
use crate::tuning::nic::NET;
use lockstep_admin_api::client::has_listener;
use lockstep_config::{AgentName, BypassChoice, Config};
use lockstep_xdp::{PreflightFinding, PreflightStatus, nic_of, run_preflight};
use std::net::{IpAddr, SocketAddr};

/// What to check.
#[derive(Debug, Default)]
pub struct BypassPlan {
    nics: Vec<Result<String, String>>,
    /// The listen address for clients or peers.
    address: Option<SocketAddr>,
    /// True if the venue refuses to start without bypass.
    is_required: bool,
    /// True if the venue is running, so that an attached XDP program may be its own.
    is_running: bool,
    /// True if the venue polls these NICs in every duty cycle.
    polls: bool,
}

impl BypassPlan {
    pub fn of_interfaces(interfaces: &[String]) -> Self {
        Self { nics: interfaces.iter().cloned().map(Ok).collect(), ..Self::default() }
    }

    pub fn of_clients(config: &Config) -> Self {
        let network = &config.network;
        let nic = match &network.interface {
            Some(name) => Ok(name.clone()),
            None => nic_of(Some(network.listen.ip())).map_err(|error| error.to_string()),
        };
        Self {
            is_required: network.bypass == BypassChoice::Required,
            ..Self::of_nic(config, nic, Some(network.listen))
        }
    }

    /// `None` without `cluster.bypass_interface`.
    pub fn of_peers(config: &Config) -> Option<Self> {
        let cluster = &config.cluster;
        Some(Self::of_nic(config, Ok(cluster.bypass_interface.clone()?), cluster.listen_address()))
    }

    fn of_nic(config: &Config, nic: Result<String, String>, address: Option<SocketAddr>) -> Self {
        Self {
            nics: vec![nic],
            address,
            is_required: false,
            is_running: has_listener(&config.admin.socket_path(&config.data.directory)),
            polls: config.network.busy_poll_us > 0 && !config.parks(AgentName::OrderEntry),
        }
    }
}

/// Checks each plan. What two of them find alike on a shared NIC is listed once.
pub fn check_all(host: &Host, plans: &[BypassPlan], findings: &mut Vec<Finding>) {
    let mut found = Vec::new();
    plans.iter().for_each(|plan| check(host, plan, &mut found));
    for finding in found {
        if !findings.iter().any(|it| it.name == finding.name && it.message == finding.message) {
            findings.push(finding);
        }
    }
}

/// Polling wins against an interrupt only if the kernel keeps interrupts off meanwhile. A timer then stands in for
/// them, so without polling these settings delay packets.
fn interrupts(host: &Host, nic: &str, polls: bool) -> Finding {
    let name = format!("bypass on {nic}: interrupts");
    let [count, timeout] = ["napi_defer_hard_irqs", "gro_flush_timeout"].map(|file| format!("{NET}/{nic}/{file}"));
    let (Some(deferrals), Some(timeout_ns)) = (host.number(&count), host.number(&timeout)) else {
        return Finding::unknown(name, "not reported by the kernel");
    };
    match (polls, deferrals > 0 && timeout_ns > 0) {
        (true, true) => Finding::pass(name, "deferred while the venue polls"),
        (false, false) => Finding::pass(name, "each packet waits for one; a spinning thread can set network.busy_poll"),
        (true, false) => Finding::warn(
            name,
            "network.busy_poll is set, but the NIC still interrupts for each packet",
            format!("echo 2 > {count}; echo 200000 > {timeout}"),
        ),
        (false, true) => Finding::warn(
            name,
            format!("deferred, but the venue does not poll, so a packet may wait {} µs", timeout_ns / 1_000),
            format!("network.busy_poll = \"50us\" with a spinning thread, or echo 0 > {count}"),
        ),
    }
}

fn check(host: &Host, plan: &BypassPlan, findings: &mut Vec<Finding>) {
    for nic in &plan.nics {
        match nic {
            Ok(name) => {
                let all = run_preflight(name, plan.address).into_iter();
                findings.extend(all.map(|finding| translate(name, finding, plan)));
                findings.extend(host.exists(&format!("{NET}/{name}")).then(|| interrupts(host, name, plan.polls)));
            }
            Err(error) => findings.push(Finding::warn(
                "kernel bypass",
                error.as_str(),
                match plan.address.map(|address| address.ip().to_canonical()) {
                    Some(IpAddr::V6(ip)) if !ip.is_unspecified() => "network.listen = \"IPV4-ADDRESS:PORT\"",
                    _ => "network.interface = \"NAME\", as in `ip link`",
                },
            )),
        }
    }
}

fn translate(nic: &str, finding: PreflightFinding, plan: &BypassPlan) -> Finding {
    let name = format!("bypass on {nic}: {}", finding.name);
    match finding.status {
        PreflightStatus::Good => Finding::pass(name, finding.what),
        PreflightStatus::Unknown => Finding::unknown(name, finding.what),
        PreflightStatus::Slow => Finding::warn(name, finding.what, finding.remedy),
        PreflightStatus::Impossible if plan.is_running && finding.name == PreflightFinding::OTHER_PROGRAM => {
            Finding::unknown(
                name,
                "an XDP program is attached and the venue is running; `lockstep admin show bypass` shows whether it is the venue's",
            )
        }
        PreflightStatus::Impossible => {
            let message = format!("impossible: {}", finding.what);
            if plan.is_required {
                Finding::fail(name, message, finding.remedy)
            } else {
                Finding::warn(name, message, finding.remedy)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::finding::Status;
    use super::*;
    use lockstep_config::Config;

    /// Regression: for a venue listening on IPv6, `doctor` advised setting the interface name,
    /// which did not enable bypass either.
    #[test]
    fn reports_ipv6_listen_address() {
        let text = "[data]\ndirectory = \"d\"\n[network]\nlisten = \"[2001:db8::1]:9001\"\nbypass = \"auto\"";
        let config = Config::parse(text).unwrap();
        let mut findings = Vec::new();
        check(&Host::new("/"), &BypassPlan::of_clients(&config), &mut findings);
        assert!(findings[0].message.contains("IPv6"), "{findings:?}");
        assert!(findings[0].remedy.as_ref().unwrap().contains("IPV4"));
    }

    #[test]
    fn interrupts_must_be_deferred_exactly_if_the_venue_polls() {
        for (deferrals, timeout, is_deferred) in [("2", "200000", true), ("0", "200000", false), ("2", "0", false)] {
            let (_directory, host) = super::super::host::fake(&[
                ("/sys/class/net/eth1/napi_defer_hard_irqs", deferrals),
                ("/sys/class/net/eth1/gro_flush_timeout", timeout),
            ]);
            assert_eq!(interrupts(&host, "eth1", is_deferred).status, Status::Pass);
            assert_eq!(interrupts(&host, "eth1", !is_deferred).status, Status::Warn);
        }
    }

    #[test]
    fn fails_only_if_bypass_is_required() {
        for (is_required, status) in [(true, Status::Fail), (false, Status::Warn)] {
            let plan = BypassPlan { nics: vec![Ok("lockstep-none".into())], is_required, ..BypassPlan::default() };
            let mut findings = Vec::new();
            check(&Host::new("/"), &plan, &mut findings);
            assert_eq!(findings.len(), 1);
            assert_eq!(findings[0].status, status, "{findings:?}");
            assert!(findings[0].remedy.is_some());
        }
    }
}
