//! Network checks: TCP settings, and the rings, offloads and interrupt coalescing of client-facing
//! interfaces.

use super::Plan;
use super::distance::{DISTANT_MS, GUIDE};
use super::finding::Finding;
use super::host::Host;
use crate::tuning::nic::NET;
use lockstep_xdp::NicSettings;

/// Longest acceptable delay of a receive interrupt, in µs.
const COALESCING_US_MAX: u32 = 10;

pub fn check(host: &Host, plan: &Plan, findings: &mut Vec<Finding>) {
    findings.push(congestion_control(host));
    findings.push(idle_restart(host));
    findings.push(busy_poll(host, plan.spins, plan.busy_poll_us));
    findings.push(listen_queue(host, plan));
    if plan.interfaces.is_empty() {
        let message = "no physical interface is up; pass --interface NAME";
        findings.push(Finding::unknown("interface", message));
    }
    for name in &plan.interfaces {
        if !host.exists(&format!("{NET}/{name}")) {
            findings.push(Finding::warn(format!("interface {name}"), "no such interface", "ip link"));
            continue;
        }
        let settings = NicSettings::of(name).unwrap_or_default();
        findings.push(rings(name, &settings));
        findings.push(coalescing(name, &settings));
        findings.push(offloads(name, &settings));
    }
}

/// The remedy always mentions distant nodes, because the round trip to a node that is down cannot be measured.
fn congestion_control(host: &Host) -> Finding {
    const NAME: &str = "TCP congestion control";
    match host.text("/proc/sys/net/ipv4/tcp_congestion_control") {
        Some(name) if name == "bbr" => Finding::warn(
            NAME,
            "bbr paces packets, which delays bursts to clients",
            format!(
                "first set `congctl bbr` on the route to any node that is {DISTANT_MS} ms or more away ({GUIDE}); then \
                 sysctl -w net.ipv4.tcp_congestion_control=cubic"
            ),
        ),
        Some(name) => Finding::pass(NAME, name),
        None => Finding::unknown(NAME, "not reported by the kernel"),
    }
}

fn idle_restart(host: &Host) -> Finding {
    const NAME: &str = "TCP slow start after idle";
    match host.number("/proc/sys/net/ipv4/tcp_slow_start_after_idle") {
        Some(0) => Finding::pass(NAME, "off"),
        Some(_) => Finding::warn(
            NAME,
            "on: an idle connection resets its congestion window, so a burst takes several round trips",
            "sysctl -w net.ipv4.tcp_slow_start_after_idle=0",
        ),
        None => Finding::unknown(NAME, "not reported by the kernel"),
    }
}

/// The sysctl applies only while a thread blocks on a socket, which a spinning venue never does.
fn busy_poll(host: &Host, spins: bool, own_us: Option<u32>) -> Finding {
    const NAME: &str = "busy polling";
    let Some(own_us) = own_us else {
        return Finding::warn(
            NAME,
            "network.busy_poll has no effect: a spinning thread polls only with kernel bypass, and a parked one only without",
            "remove network.busy_poll, or change network.bypass",
        );
    };
    if own_us > 0 {
        return Finding::pass(NAME, format!("{own_us} µs (network.busy_poll)"));
    }
    match host.number("/proc/sys/net/core/busy_poll") {
        None => Finding::unknown(NAME, "not reported by the kernel"),
        Some(_) if spins => Finding::pass(NAME, "off; a spinning venue can poll the NIC with kernel bypass"),
        Some(0) => Finding::warn(
            NAME,
            "off: a frame waits for its interrupt before it wakes the venue's thread",
            "network.busy_poll = \"50us\"; with the epoll driver: sysctl -w net.core.busy_poll=50 net.core.busy_read=50",
        ),
        Some(us) => Finding::pass(NAME, format!("{us} µs")),
    }
}

/// After a restart, all clients may connect at once.
fn listen_queue(host: &Host, plan: &Plan) -> Finding {
    const NAME: &str = "listen backlog";
    match host.number("/proc/sys/net/core/somaxconn") {
        Some(length) if length >= plan.connections_max => Finding::pass(NAME, format!("{length} connections")),
        Some(length) => Finding::warn(
            NAME,
            format!(
                "{length} connections: if {} arrive at once, the excess retries a second later",
                plan.connections_max
            ),
            format!("sysctl -w net.core.somaxconn={}", plan.connections_max),
        ),
        None => Finding::unknown(NAME, "not reported by the kernel"),
    }
}

fn rings(name: &str, settings: &NicSettings) -> Finding {
    let title = format!("rings of {name}");
    match (settings.receive_ring, settings.send_ring) {
        (Some((receive, receive_max)), Some((send, send_max))) => {
            let message = format!("receive {receive} of {receive_max}, send {send} of {send_max}");
            if receive < receive_max {
                let remedy = format!("ethtool -G {name} rx {receive_max}");
                return Finding::warn(title, format!("{message}: a burst may be dropped"), remedy);
            }
            Finding::pass(title, message)
        }
        _ => Finding::unknown(title, "not reported by the driver"),
    }
}

fn coalescing(name: &str, settings: &NicSettings) -> Finding {
    let title = format!("interrupt coalescing of {name}");
    match settings.receive_coalescing_us {
        None => Finding::unknown(title, "not reported by the driver"),
        Some((us, adaptive)) if adaptive || us > COALESCING_US_MAX => Finding::warn(
            title,
            format!("a frame may wait {us} µs (adaptive: {adaptive})"),
            format!("ethtool -C {name} adaptive-rx off rx-usecs 0"),
        ),
        Some((us, _)) => Finding::pass(title, format!("{us} µs")),
    }
}

fn offloads(name: &str, settings: &NicSettings) -> Finding {
    let title = format!("receive offloads of {name}");
    match (settings.large_receive_offload, settings.receive_offload) {
        (Some(true), _) => Finding::warn(
            title,
            "large receive offload holds frames back to merge them",
            format!("ethtool -K {name} lro off"),
        ),
        (_, Some(true)) => Finding::warn(
            title,
            "generic receive offload merges frames: good for throughput, but it slightly delays single orders",
            format!("ethtool -K {name} gro off"),
        ),
        (Some(false), Some(false)) => Finding::pass(title, "off"),
        (None, _) | (_, None) => Finding::unknown(title, "not reported by the driver"),
    }
}

#[cfg(test)]
mod tests {
    use super::super::finding::Status;
    use super::super::host::fake;
    use super::*;

    #[test]
    fn tcp_settings() {
        let (_directory, host) = fake(&[
            ("/proc/sys/net/ipv4/tcp_congestion_control", "bbr"),
            ("/proc/sys/net/ipv4/tcp_slow_start_after_idle", "1"),
            ("/proc/sys/net/core/busy_poll", "0"),
        ]);
        assert_eq!(congestion_control(&host).status, Status::Warn);
        // Regression: the remedy also took BBR off the line to a distant standby, which then fell behind.
        assert!(congestion_control(&host).remedy.unwrap().starts_with("first set `congctl bbr`"));
        assert_eq!(idle_restart(&host).status, Status::Warn);
        // Regression: spinning venues got this advice too, although the setting has no effect for
        // them.
        assert_eq!(busy_poll(&host, true, Some(0)).status, Status::Pass);
        assert_eq!(busy_poll(&host, false, Some(0)).status, Status::Warn);
        assert_eq!(busy_poll(&host, false, Some(50)).status, Status::Pass);
        assert_eq!(busy_poll(&host, true, None).status, Status::Warn);
    }

    #[test]
    fn checks_each_nic_setting() {
        let good = NicSettings {
            receive_ring: Some((4096, 4096)),
            send_ring: Some((4096, 4096)),
            receive_coalescing_us: Some((0, false)),
            receive_offload: Some(false),
            large_receive_offload: Some(false),
        };
        for check in [rings, coalescing, offloads] {
            assert_eq!(check("eth0", &good).status, Status::Pass);
            assert_eq!(check("eth0", &NicSettings::default()).status, Status::Unknown);
        }
        let bad = NicSettings {
            receive_ring: Some((256, 4096)),
            receive_coalescing_us: Some((0, true)),
            large_receive_offload: Some(true),
            ..good
        };
        for check in [rings, coalescing, offloads] {
            assert_eq!(check("eth0", &bad).status, Status::Warn);
        }
    }
}
