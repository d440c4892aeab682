//! Checks whether kernel bypass can work on the clients' network card. It loads the XDP program and does one
//! fallback, but attaches nothing to the card.

use super::finding::Finding;
use lockstep_api::config::{BypassChoice, Config};
use lockstep_xdp::{PreflightFinding, PreflightStatus, nic_of, run_preflight};
use std::net::{IpAddr, SocketAddr};
use std::os::unix::net::UnixStream;

/// What to check.
#[derive(Debug, Default)]
pub struct BypassPlan {
    cards: Vec<Result<String, String>>,
    /// Where clients connect.
    address: Option<SocketAddr>,
    /// True if the venue does not start without the bypass.
    is_required: bool,
    /// True if the venue is running, so that an attached XDP program may be its own.
    is_running: bool,
}

impl BypassPlan {
    pub fn of_interfaces(interfaces: &[String]) -> Self {
        Self {
            cards: interfaces.iter().cloned().map(Ok).collect(),
            ..Self::default()
        }
    }

    pub fn of_venue(config: &Config) -> Self {
        let admin_socket = config.admin.socket_path(&config.data.directory);
        let config = &config.network;
        let nic = match &config.interface {
            Some(name) => Ok(name.clone()),
            None => nic_of(Some(config.listen.ip())).map_err(|error| error.to_string()),
        };
        Self {
            cards: vec![nic],
            address: Some(config.listen),
            is_required: config.bypass == BypassChoice::Required,
            is_running: UnixStream::connect(admin_socket).is_ok(),
        }
    }
}

pub fn examine(plan: &BypassPlan, findings: &mut Vec<Finding>) {
    for nic in &plan.cards {
        match nic {
            Ok(name) => {
                let all = run_preflight(name, plan.address).into_iter();
                findings.extend(all.map(|finding| translate(name, finding, plan)));
            }
            Err(error) => findings.push(Finding::warn(
                "kernel bypass",
                error.as_str(),
                match plan.address.map(|address| address.ip().to_canonical()) {
                    Some(IpAddr::V6(ip)) if !ip.is_unspecified() => {
                        "network.listen = \"IPV4-ADDRESS:PORT\""
                    }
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
        PreflightStatus::Impossible
            if plan.is_running && finding.name == PreflightFinding::OTHER_PROGRAM =>
        {
            Finding::unknown(
                name,
                "one is attached, and this venue is running; `lockstep admin show bypass` shows whether it is the venue's",
            )
        }
        PreflightStatus::Impossible => {
            let what = format!("impossible: {}", finding.what);
            match plan.is_required {
                true => Finding::fail(name, what, finding.remedy),
                false => Finding::warn(name, what, finding.remedy),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::finding::Status;
    use super::*;
    use lockstep_api::config::Config;

    /// Story: a venue listened on an IPv6 address. The doctor asked for the name of a card, and with it no session had kernel
    /// bypass either.
    #[test]
    fn a_venue_that_listens_on_ipv6_is_told_why_it_has_no_bypass() {
        let text = "[data]\ndirectory = \"d\"\n[network]\nlisten = \"[2001:db8::1]:9001\"\nbypass = \"auto\"";
        let config = Config::parse(text).unwrap();
        let mut findings = Vec::new();
        examine(&BypassPlan::of_venue(&config), &mut findings);
        assert!(findings[0].what.contains("IPv6"), "{findings:?}");
        assert!(findings[0].remedy.as_ref().unwrap().contains("IPV4"));
    }

    #[test]
    fn what_makes_the_bypass_impossible_fails_only_if_the_venue_requires_it() {
        for (is_required, status) in [(true, Status::Fail), (false, Status::Warn)] {
            let plan = BypassPlan {
                cards: vec![Ok("lockstep-none".into())],
                address: None,
                is_required,
                is_running: false,
            };
            let mut findings = Vec::new();
            examine(&plan, &mut findings);
            assert_eq!(findings.len(), 1);
            assert_eq!(findings[0].status, status, "{findings:?}");
            assert!(findings[0].remedy.is_some());
        }
    }
}
