//! Kernel bypass preflight checks for the client-facing NIC. They load the XDP program and perform
//! one fallback, but attach nothing to the NIC.

use super::finding::Finding;
use lockstep_api::admin::client::has_listener;
use lockstep_api::config::{BypassChoice, Config};
use lockstep_xdp::{PreflightFinding, PreflightStatus, nic_of, run_preflight};
use std::net::{IpAddr, SocketAddr};

/// What to check.
#[derive(Debug, Default)]
pub struct BypassPlan {
    nics: Vec<Result<String, String>>,
    /// The order-entry listen address.
    address: Option<SocketAddr>,
    /// True if the venue refuses to start without bypass.
    is_required: bool,
    /// True if the venue is running, so that an attached XDP program may be its own.
    is_running: bool,
}

impl BypassPlan {
    pub fn of_interfaces(interfaces: &[String]) -> Self {
        Self { nics: interfaces.iter().cloned().map(Ok).collect(), ..Self::default() }
    }

    pub fn of_venue(config: &Config) -> Self {
        let admin_socket = config.admin.socket_path(&config.data.directory);
        let config = &config.network;
        let nic = match &config.interface {
            Some(name) => Ok(name.clone()),
            None => nic_of(Some(config.listen.ip())).map_err(|error| error.to_string()),
        };
        Self {
            nics: vec![nic],
            address: Some(config.listen),
            is_required: config.bypass == BypassChoice::Required,
            is_running: has_listener(&admin_socket),
        }
    }
}

pub fn check(plan: &BypassPlan, findings: &mut Vec<Finding>) {
    for nic in &plan.nics {
        match nic {
            Ok(name) => {
                let all = run_preflight(name, plan.address).into_iter();
                findings.extend(all.map(|finding| translate(name, finding, plan)));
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
    use lockstep_api::config::Config;

    /// Regression: for a venue listening on IPv6, `doctor` advised setting the interface name,
    /// which did not enable bypass either.
    #[test]
    fn reports_ipv6_listen_address() {
        let text = "[data]\ndirectory = \"d\"\n[network]\nlisten = \"[2001:db8::1]:9001\"\nbypass = \"auto\"";
        let config = Config::parse(text).unwrap();
        let mut findings = Vec::new();
        check(&BypassPlan::of_venue(&config), &mut findings);
        assert!(findings[0].message.contains("IPv6"), "{findings:?}");
        assert!(findings[0].remedy.as_ref().unwrap().contains("IPV4"));
    }

    #[test]
    fn fails_only_if_bypass_is_required() {
        for (is_required, status) in [(true, Status::Fail), (false, Status::Warn)] {
            let plan =
                BypassPlan { nics: vec![Ok("lockstep-none".into())], address: None, is_required, is_running: false };
            let mut findings = Vec::new();
            check(&plan, &mut findings);
            assert_eq!(findings.len(), 1);
            assert_eq!(findings[0].status, status, "{findings:?}");
            assert!(findings[0].remedy.is_some());
        }
    }
}
