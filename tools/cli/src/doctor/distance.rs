//! Checks the TCP settings that replication to a distant peer needs. The remedies are the commands of [`GUIDE`].

use super::finding::Finding;
use super::host::Host;
use lockstep_admin_api::protocol::MemberView;
use std::net::IpAddr;
use std::process::Command;

pub const GUIDE: &str = "docs/how-to/standby.md#tune-a-long-line";
/// A peer with at least this round trip is distant.
pub const DISTANT_MS: u64 = 10;
/// A buffer must hold twice the product of bandwidth and round trip. This is enough for 400 Mbit/s at 300 ms.
const BUFFER_BYTES: u64 = 32 << 20;
/// Each sysctl, with Linux's defaults for the two values that precede its maximum.
const BUFFERS: [(&str, &str); 2] = [("tcp_wmem", "4096 16384"), ("tcp_rmem", "4096 131072")];

/// `members` must be from this node's own view, which has the round trips from this host.
pub fn check(host: &Host, members: &[MemberView], findings: &mut Vec<Finding>) {
    let peers = Vec::from_iter(members.iter().filter_map(DistantPeer::of));
    if let Some(farthest) = peers.iter().max_by_key(|peer| peer.round_trip_ms) {
        findings.push(buffers(host, farthest));
    }
    for peer in &peers {
        findings.push(congestion_control(host, peer, route_to(peer.address).as_deref()));
    }
}

struct DistantPeer {
    node: u64,
    address: IpAddr,
    round_trip_ms: u64,
}

impl DistantPeer {
    fn of(member: &MemberView) -> Option<Self> {
        let round_trip_ms = member.round_trip_us? / 1_000;
        if round_trip_ms < DISTANT_MS {
            return None;
        }
        let address = lockstep_net::resolve_address(member.address.as_str()).ok()?.first()?.ip();
        // A peer on this host is only busy.
        (!address.is_loopback()).then_some(Self { node: member.node, address, round_trip_ms })
    }

    /// The round trip includes the connection's queues, so it does not prove a distance.
    fn describe(&self) -> String {
        let Self { node, address, round_trip_ms } = self;
        format!(
            "The round trip to node {node} is {round_trip_ms} ms. If `ping {address}` shows less than {DISTANT_MS} ms, \
             the link is congested and needs more bandwidth instead ({GUIDE})"
        )
    }
}

fn buffers(host: &Host, peer: &DistantPeer) -> Finding {
    const NAME: &str = "TCP buffers";
    let mut commands = Vec::new();
    for (name, defaults) in BUFFERS {
        let values = host.text(&format!("/proc/sys/net/ipv4/{name}")).unwrap_or_default();
        let Some(Ok(bytes_max)) = values.split_whitespace().nth(2).map(str::parse::<u64>) else {
            return Finding::unknown(NAME, "not reported by the kernel");
        };
        if bytes_max < BUFFER_BYTES {
            commands.push(format!("sysctl -w net.ipv4.{name}=\"{defaults} {BUFFER_BYTES}\""));
        }
    }
    let mebibytes = BUFFER_BYTES >> 20;
    if commands.is_empty() {
        return Finding::pass(NAME, format!("they can grow to at least {mebibytes} MiB"));
    }
    let message = format!("a maximum below {mebibytes} MiB limits replication on a long line. {}", peer.describe());
    Finding::warn(NAME, message, commands.join("; "))
}

/// `route` is the output of `ip route get`.
fn congestion_control(host: &Host, peer: &DistantPeer, route: Option<&str>) -> Finding {
    let name = format!("route to node {}", peer.node);
    let address = peer.address;
    let Some(route) = route else {
        return Finding::unknown(name, format!("`ip route get {address}` failed; a long line needs bbr ({GUIDE})"));
    };
    let of_route = route.split_whitespace().skip_while(|word| *word != "congctl").skip(1).find(|word| *word != "lock");
    let of_host = host.text("/proc/sys/net/ipv4/tcp_congestion_control");
    match of_route.or(of_host.as_deref()) {
        Some("bbr") => Finding::pass(name, "bbr"),
        Some(other) => Finding::warn(
            name,
            format!("with {other}, replication falls behind on a long line that loses packets. {}", peer.describe()),
            format!("ip route replace {address} {} congctl bbr", next_hop(route)),
        ),
        None => Finding::unknown(name, "its congestion control is not reported by the kernel"),
    }
}

/// The gateway, the device and the routing table of `route`, as arguments of `ip route replace`.
fn next_hop(route: &str) -> String {
    let words = route.split_whitespace().skip_while(|word| !matches!(*word, "via" | "dev"));
    let words = words.take_while(|word| !matches!(*word, "proto" | "src" | "metric" | "uid" | "cache"));
    Vec::from_iter(words).join(" ")
}

fn route_to(address: IpAddr) -> Option<String> {
    let output = Command::new("ip").args(["route", "get"]).arg(address.to_string()).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).into_owned())
}

#[cfg(test)]
mod tests {
    use super::super::finding::Status;
    use super::super::host::fake;
    use super::*;
    use std::net::Ipv4Addr;

    const PEER: DistantPeer =
        DistantPeer { node: 4, address: IpAddr::V4(Ipv4Addr::new(10, 0, 1, 1)), round_trip_ms: 150 };

    /// Counts the commands of the remedy, and checks that the guide has each of them.
    fn documented_commands(finding: &Finding) -> usize {
        let guide = include_str!("../../../../docs/how-to/standby.md");
        let commands = Vec::from_iter(finding.remedy.iter().flat_map(|remedy| remedy.split("; ")));
        for command in &commands {
            assert!(guide.lines().any(|line| line == *command), "{command}");
        }
        commands.len()
    }

    #[test]
    fn only_a_distant_peer_is_checked() {
        let (_directory, host) = fake(&[]);
        for (address, round_trip_us, count) in [
            ("10.0.1.1:9501", Some(10_000), 2),
            ("10.0.1.1:9501", Some(9_999), 0),
            ("10.0.1.1:9501", None, 0),
            ("127.0.0.1:9501", Some(50_000), 0),
        ] {
            let member = serde_json::json!({
                "node": 4, "address": address, "clients": "", "voter": false, "connected": true,
                "round_trip_us": round_trip_us,
            });
            let mut findings = Vec::new();
            check(&host, &[serde_json::from_value(member).unwrap()], &mut findings);
            assert_eq!(findings.len(), count, "{address} {round_trip_us:?}");
        }
    }

    #[test]
    fn only_a_small_buffer_is_changed() {
        for (send, receive, expected) in [
            ("4096\t16384\t4194304", "4096\t131072\t6291456", (Status::Warn, 2)),
            ("4096\t16384\t4194304", "4096\t131072\t67108864", (Status::Warn, 1)),
            ("4096\t16384\t33554432", "4096\t131072\t33554432", (Status::Pass, 0)),
            ("", "", (Status::Unknown, 0)),
        ] {
            let (_directory, host) =
                fake(&[("/proc/sys/net/ipv4/tcp_wmem", send), ("/proc/sys/net/ipv4/tcp_rmem", receive)]);
            let finding = buffers(&host, &PEER);
            assert_eq!((finding.status, documented_commands(&finding)), expected, "{finding:?}");
        }
    }

    #[test]
    fn the_route_overrides_the_congestion_control_of_the_host() {
        for (of_host, of_route, expected) in [
            ("cubic", "", (Status::Warn, 1)),
            ("cubic", "congctl bbr", (Status::Pass, 0)),
            ("cubic", "congctl lock bbr", (Status::Pass, 0)),
            ("bbr", "", (Status::Pass, 0)),
            ("bbr", "congctl cubic", (Status::Warn, 1)),
        ] {
            let (_directory, host) = fake(&[("/proc/sys/net/ipv4/tcp_congestion_control", of_host)]);
            let route = format!("10.0.1.1 via 10.0.0.254 dev eth0 src 10.0.0.1 uid 0 \n    cache {of_route} \n");
            let finding = congestion_control(&host, &PEER, Some(route.as_str()));
            assert_eq!((finding.status, documented_commands(&finding)), expected, "{finding:?}");
            assert_eq!(congestion_control(&host, &PEER, None).status, Status::Unknown);
        }
    }

    #[test]
    fn the_remedy_keeps_the_next_hop() {
        assert_eq!(next_hop("10.0.1.1 dev wg0 table 7 src 10.0.0.1 uid 0"), "dev wg0 table 7");
        assert_eq!(next_hop("fd01::1 from :: via fe80::1 dev eth0 proto ra src fd00::1"), "via fe80::1 dev eth0");
    }
}
