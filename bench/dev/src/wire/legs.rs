//! Finds the packets of each request in a capture, and the time between them.
//!
//! The links between nodes are encrypted, so their packets are recognised only by their direction, order and length.

use super::tap::Packet;
use clap::ValueEnum;
use serde::Serialize;
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

/// An append with a batch is longer than this. Heartbeats, replies and appends with only a commit index are shorter.
const APPEND_BYTES_MIN: usize = 200;
/// The lengths of a heartbeat in SoupBinTCP and in MoldUDP64.
const SOUP_HEARTBEAT_BYTES: usize = 3;
const MOLD_HEARTBEAT_BYTES: usize = 20;

/// What the measured process does.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Role {
    Leader,
    Follower,
    /// A leader that multicasts. Its publisher spins, so its order thread must be parked
    Publisher,
    Gateway,
}

impl Role {
    pub fn legs(self) -> &'static [&'static str] {
        match self {
            Self::Leader => &["request to append", "reply to response"],
            Self::Follower => &["append to reply"],
            Self::Publisher => &["commit to multicast"],
            Self::Gateway => &["request to leader", "response to client"],
        }
    }
}

/// The packets from one request to the next.
struct Exchange<'a> {
    request: &'a Packet,
    later: &'a [Packet],
    host: IpAddr,
    entry: SocketAddr,
}

/// Returns the times of each leg of `role`, in ns. The measured process is at `host`, and the client connects to
/// `entry`.
pub fn measure(role: Role, packets: &[Packet], host: IpAddr, entry: SocketAddr) -> Vec<Vec<u64>> {
    let is_request = |packet: &Packet| packet.to == entry && packet.payload_bytes > SOUP_HEARTBEAT_BYTES;
    let groups = packets.chunk_by(|_, next| !is_request(next)).filter(|group| is_request(&group[0]));
    let exchanges =
        Vec::from_iter(groups.map(|group| Exchange { request: &group[0], later: &group[1..], host, entry }));
    // A reply has the same length each time, but that may differ between releases.
    let mut lengths = BTreeMap::<usize, u32>::new();
    for (_, reply) in exchanges.iter().filter_map(|it| it.append_and_reply(role, None)) {
        *lengths.entry(reply.payload_bytes).or_default() += 1;
    }
    let reply_bytes = lengths.into_iter().max_by_key(|(_, count)| *count).map(|(bytes, _)| bytes);
    let mut legs = vec![Vec::new(); role.legs().len()];
    for pairs in exchanges.iter().filter_map(|it| it.pairs(role, reply_bytes)) {
        for (leg, (cause, effect)) in legs.iter_mut().zip(pairs) {
            leg.push(effect.at_ns - cause.at_ns);
        }
    }
    legs
}

impl<'a> Exchange<'a> {
    /// The first and the last packet of each leg.
    fn pairs(&self, role: Role, reply_bytes: Option<usize>) -> Option<Vec<(&'a Packet, &'a Packet)>> {
        let is_response = |it: &Packet| it.to == self.request.from && it.payload_bytes > SOUP_HEARTBEAT_BYTES;
        if role == Role::Gateway {
            let is_request = |it: &Packet| self.is_to_peer(it) && it.payload_bytes >= self.request.payload_bytes;
            let forwarded = self.after(self.request, is_request)?;
            let response = self.after(forwarded, is_response)?;
            let is_between = |it: &&Packet| (forwarded.at_ns..response.at_ns).contains(&it.at_ns);
            let is_cause = |it: &&Packet| it.from == forwarded.to && it.payload_bytes >= response.payload_bytes;
            let received = self.later.iter().filter(is_between).find(is_cause)?;
            return Some(vec![(self.request, forwarded), (received, response)]);
        }
        let (append, reply) = self.append_and_reply(role, reply_bytes)?;
        let is_market_data = |it: &Packet| it.tcp_sequence.is_none() && it.payload_bytes > MOLD_HEARTBEAT_BYTES;
        Some(match role {
            Role::Follower => vec![(append, reply)],
            Role::Publisher => vec![(reply, self.after(reply, is_market_data)?)],
            _ => vec![(self.request, append), (reply, self.after(reply, is_response)?)],
        })
    }

    /// The first append that the measured node sends or receives, and the first reply. That reply commits the request.
    fn append_and_reply(&self, role: Role, reply_bytes: Option<usize>) -> Option<(&'a Packet, &'a Packet)> {
        let [from_leader, to_leader] = if role == Role::Follower {
            [Self::is_from_peer, Self::is_to_peer]
        } else {
            [Self::is_to_peer, Self::is_from_peer]
        };
        let append = self.after(self.request, |it| from_leader(self, it) && it.payload_bytes >= APPEND_BYTES_MIN)?;
        let has_length = |it: &Packet| reply_bytes.is_none_or(|bytes| it.payload_bytes == bytes);
        Some((append, self.after(append, |it| to_leader(self, it) && has_length(it))?))
    }

    fn after(&self, earlier: &Packet, is_wanted: impl Fn(&Packet) -> bool) -> Option<&'a Packet> {
        self.later.iter().find(|it| it.at_ns > earlier.at_ns && is_wanted(it))
    }

    fn is_to_peer(&self, packet: &Packet) -> bool {
        packet.from.ip() == self.host && packet.from != self.entry && packet.tcp_sequence.is_some()
    }

    fn is_from_peer(&self, packet: &Packet) -> bool {
        packet.to.ip() == self.host && packet.to != self.entry
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A packet's time in µs, the letters of its sender and receiver, and its length. `C` and `c` are clients, `E` is
    /// the measured process's port for them and `P` that for its peers, `2` and `3` are other nodes, `L` is the
    /// clients' port of node 2, and `M` is the multicast group.
    type Line = (u64, &'static str, usize);

    fn address(letter: u8) -> SocketAddr {
        ([10, 0, 0, if b"EP".contains(&letter) { 1 } else { 2 }], u16::from(letter)).into()
    }

    fn legs_us(role: Role, lines: &[Line]) -> Vec<Vec<u64>> {
        let packets = lines.iter().map(|&(at_ns, ends, payload_bytes)| {
            let [from, to] = [0, 1].map(|end| address(ends.as_bytes()[end]));
            Packet { at_ns, from, to, payload_bytes, tcp_sequence: (!ends.ends_with('M')).then_some(0) }
        });
        let entry = address(if role == Role::Follower { b'L' } else { b'E' });
        measure(role, &Vec::from_iter(packets), address(b'E').ip(), entry)
    }

    #[rustfmt::skip]
    const LEADER: &[Line] = &[
        // The end of a request from before the capture.
        (1, "2P", 98), (2, "EC", 67),
        (100, "CE", 50), (121, "P2", 418), (125, "P3", 418), (160, "2P", 98), (170, "3P", 98), (179, "EC", 67), (190, "PM", 60),
        // Heartbeats, a report, and the execution of another session's order.
        (200, "cE", 50), (205, "P2", 90), (222, "P2", 418), (230, "3P", 300), (240, "CE", 3), (260, "3P", 98), (261, "PM", 20),
        (270, "EC", 39), (275, "Ec", 3), (280, "Ec", 106), (291, "PM", 60),
        (300, "CE", 14), (323, "P2", 380), (360, "2P", 98), (381, "EC", 21), (392, "PM", 41),
        // The capture ends before the reply.
        (400, "CE", 50), (420, "P2", 418),
    ];

    #[test]
    fn a_leaders_legs_end_at_its_first_append_and_begin_at_the_first_reply() {
        assert_eq!(legs_us(Role::Leader, LEADER), [[21, 22, 23], [19, 20, 21]]);
        assert_eq!(legs_us(Role::Publisher, LEADER), [[30, 31, 32]]);
    }

    #[test]
    fn a_followers_leg_is_its_own_even_if_the_other_one_commits() {
        let lines = [
            (100, "CL", 50),
            (110, "2P", 90),
            (120, "23", 418),
            (130, "2P", 418),
            (135, "32", 98),
            (140, "LC", 67),
            (150, "P2", 98),
        ];
        assert_eq!(legs_us(Role::Follower, &lines), [[20]]);
    }

    #[test]
    fn a_gateways_legs_leave_out_the_cluster() {
        let lines =
            [(100, "CE", 50), (103, "P3", 9), (110, "PL", 70), (150, "LP", 9), (300, "LP", 80), (312, "EC", 67)];
        assert_eq!(legs_us(Role::Gateway, &lines), [[10], [12]]);
    }
}
