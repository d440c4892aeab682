//! Both sides of fencing: a replica of the new timeline keeps the list of fenced nodes, and a fenced replica informs
//! its site and exits.

use super::Replica;
use crate::fencing::fenced_nodes::FencedNode;
use crate::fencing::timeline::TimelineRank;
use crate::protocol::control::ControlMessage;
use crate::transport::PeerEvent;
use lockstep_net::Driver;
use lockstep_raft::NodeId;
use lockstep_runtime::agent::Now;
use lockstep_runtime::fatal::Fatal;

impl<D: Driver> Replica<D> {
    /// The duty cycle of a fenced node. It informs the other nodes of its site, which the new timeline may not reach,
    /// and then exits.
    #[cold]
    pub(super) fn do_fenced_work(&mut self, by: TimelineRank, now: Now) -> Result<usize, Fatal> {
        let is_first = !self.lifecycle.is_fenced();
        if is_first {
            // First of all, clients get no more responses.
            self.host.status.set_silent(true);
            // The marker is on disk before any peer is informed, because the process may be killed at any time.
            let _ = self.fencing.marker.end(self.node, by);
            self.lifecycle.fence(now.monotonic_ns);
            // Nothing drives a truncation from here on, and the log is evidence for `cluster loss`.
            self.log.stop_accepting_batches();
        }
        if self.lifecycle.has_timed_out(now.monotonic_ns) {
            return Err(self.fencing.marker.end(self.node, by));
        }
        let work = self.poll_network();
        let mut has_new_connection = false;
        while let Some(event) = self.peers.poll_event() {
            has_new_connection |= matches!(event, PeerEvent::Connection(_));
        }
        if has_new_connection || is_first {
            let connections = self.driver.connections();
            self.peers.send_control(connections, |_| Some(ControlMessage::Superseded(by)));
        }
        self.driver.flush();
        Ok(work)
    }

    /// Sends the list of fenced nodes to one peer, or to all.
    pub(super) fn send_fenced_nodes(&mut self, to: Option<NodeId>) {
        let connections = self.driver.connections();
        let timeline_id = self.log.raft.membership().timeline_id;
        for known in self.fencing.nodes.valid(timeline_id) {
            self.peers.send_control(connections, |node| {
                let is_addressed = to.is_none_or(|to| to == node);
                is_addressed.then_some(ControlMessage::Fenced(*known))
            });
        }
    }

    /// Counts the records since the last promotion, as far as this node has them.
    pub(super) fn update_timeline_rank(&mut self) {
        let timeline_id = self.log.raft.membership().timeline_id;
        if timeline_id == 0 {
            return;
        }
        let promotions = crate::fencing::timeline::generation(timeline_id);
        self.host.status.set_promotions(promotions);
        let own = self.log.last_tail().next_sequence.saturating_sub(1);
        let peer_reports = self.health.peer_reports.iter().filter_map(|other| other.position);
        let last = peer_reports.map(|position| position.sequence).fold(own, u64::max);
        let records = last.saturating_sub(self.fencing.nodes.since(timeline_id));
        let timeline_rank = TimelineRank::new(timeline_id, records);
        self.peers.set_records_log2(timeline_rank.records_log2);
    }

    /// Has a change to the list of fenced nodes stored, and sends it to all peers.
    pub(super) fn handle_fenced_node_changed(&mut self, update: &FencedNode) {
        self.persistence.clean_inputs = None;
        self.update_routes();
        let connections = self.driver.connections();
        self.peers.send_control(connections, |_| Some(ControlMessage::Fenced(*update)));
    }
}
