//! Routes a request to the node that must execute it: this one, or the leader (decision 0072).
//!
//! A forwarded request never blocks the control worker, which may have to take over as leader meanwhile.
//!
//! **Invariant:** a request is sent again only if it is certain that it was not executed. After an unknown outcome, the
//! client decides. The leader never forwards a forwarded request.

use crate::admin::context::CommandContext;
use crate::admin::context::forwarder::{Call, Pending, Stage, Ticket};
use crate::admin::identity;
use crate::admin::response::error;
use lockstep_admin_api::protocol::{Command, Problem, ProblemCode, Request};
use lockstep_cluster::forwarding::{AdminMessage, ChannelEvent, TRANSFERS_MAX};
use lockstep_cluster::protocol::control::AdminKind;
use lockstep_config::AgentName;
use lockstep_raft::NodeId;
use std::sync::Arc;

const MS: u64 = 1_000_000;
/// How long a request waits for an election.
const LEADER_WAIT_NS: u64 = 3_000 * MS;
/// The pause after a node could not be reached, or was not the leader.
const RESEND_NS: u64 = 20 * MS;
/// How long a request waits for the response of a connected leader.
const RESPONSE_WAIT_NS: u64 = 300_000 * MS;
/// How long a response is held until this node has applied the command. A lagging node must not hide that a kill switch
/// has worked.
const APPLY_WAIT_NS: u64 = 2_000 * MS;
/// A query is refused if this many requests wait, so that users with the role *view* cannot crowd out a kill switch.
const QUERY_PENDING_MAX: usize = TRANSFERS_MAX / 2;

impl CommandContext {
    /// Executes a request, or queues it for [`Self::forward`].
    pub async fn handle_call(&mut self, call: Call) -> Ticket {
        let ticket = Ticket::default();
        if let Some(response) = self.execute_here(&call).await {
            *ticket.slot() = Some(response);
        } else if let Some(what) = self.why_not_forwarded(&call) {
            *ticket.slot() = Some(call.error(ProblemCode::Refused, what));
        } else {
            self.forwarder.pending.push(Pending {
                call,
                ticket: Ticket(Arc::clone(&ticket.0)),
                received_ns: self.queries.steps().now_ns(),
                stage: Stage::Unsent { due_ns: 0 },
            });
        }
        ticket
    }

    /// Executes the requests that peers have forwarded, and advances this node's. Returns whether a ticket got its
    /// response.
    pub async fn forward(&mut self) -> bool {
        let Some(cluster) = &mut self.cluster else {
            return false;
        };
        if let Some(events) = cluster.channel().poll() {
            self.status.wakers.wake(AgentName::Consensus);
            for event in events {
                self.handle_event(event).await;
            }
        }
        let mut has_responded = false;
        for mut pending in std::mem::take(&mut self.forwarder.pending) {
            if Arc::strong_count(&pending.ticket.0) == 1 {
                continue;
            }
            match self.poll_pending(&mut pending).await {
                Some(response) => (*pending.ticket.slot(), has_responded) = (Some(response), true),
                None => self.forwarder.pending.push(pending),
            }
        }
        has_responded
    }

    /// Whether this node executes a command that is for the leader.
    fn is_in_charge(&self, command: Option<&Command>) -> bool {
        // No node serves clients until the poison record is skipped.
        let skips = matches!(command, Some(Command::SkipPoison(_))) && self.status.held().is_some();
        let needs_only_leadership = skips || command.is_some_and(Command::is_view);
        self.cluster.is_none() || self.status.is_serving() || needs_only_leadership && self.status.leading().is_some()
    }

    /// `None` if the request is for another node.
    async fn execute_here(&mut self, call: &Call) -> Option<Vec<u8>> {
        match &call.request {
            Ok(request) => {
                let command = &request.command;
                if command.attributes().is_forwarded && !self.is_in_charge(Some(command)) {
                    return None;
                }
                self.execute_request(request, &call.identity).await
            }
            Err((id, problem)) => self.is_in_charge(None).then(|| error(*id, self.unparsed(problem))),
        }
    }

    /// Names this node in the error of a request that a later release may accept.
    fn unparsed(&self, problem: &Problem) -> Problem {
        Problem::new(problem.code, format!("{} ({})", problem.message, self.own_release()))
    }

    fn why_not_forwarded(&self, call: &Call) -> Option<String> {
        let node = self.config.cluster.node;
        match call.request.as_ref().map(|request| &request.command) {
            Ok(Command::RemoveNode(remove)) if remove.node == node => Some(format!(
                "node {node} stops when it is removed, and could not report the result: run the command on a node that stays; \
                 nothing was done"
            )),
            Ok(command) if command.is_view() && self.forwarder.pending.len() >= QUERY_PENDING_MAX => Some(format!(
                "{QUERY_PENDING_MAX} requests on this node are waiting for the leader, which is the limit for a query: try again"
            )),
            _ if self.forwarder.pending.len() >= TRANSFERS_MAX => Some(format!(
                "{TRANSFERS_MAX} commands on this node are waiting for the leader, which is the limit: try again; nothing was done"
            )),
            _ => None,
        }
    }

    /// Returns the response once it may be given to the operator.
    async fn poll_pending(&mut self, pending: &mut Pending) -> Option<Vec<u8>> {
        let now_ns = self.queries.steps().now_ns();
        let call = &pending.call;
        let waited_ns = now_ns - pending.received_ns;
        match &mut pending.stage {
            Stage::Unsent { .. } if waited_ns > LEADER_WAIT_NS => Some(match &call.request {
                Ok(request) => error(request.id, self.no_leader()),
                Err((_, problem)) => {
                    let first = self.no_leader();
                    let second = self.unparsed(problem);
                    let what = format!("{}. Without a leader: {}", first.message, second.message);
                    call.error(first.code, what)
                }
            }),
            Stage::Unsent { due_ns } if now_ns < *due_ns => None,
            Stage::Unsent { .. } => {
                let response = self.execute_here(call).await;
                if response.is_none() {
                    let due_ns = now_ns + RESEND_NS;
                    pending.stage = self.send_to_leader(call).unwrap_or(Stage::Unsent { due_ns });
                }
                response
            }
            Stage::Sent { leader, .. } => (waited_ns > RESPONSE_WAIT_NS).then(|| {
                let what = format!("the command was forwarded to the leader, node {leader}, which has not responded");
                call.error(ProblemCode::TimedOut, what)
            }),
            Stage::Applying { response, index, since_ns } => {
                let is_query = call.request.as_ref().is_ok_and(|request| request.command.is_view());
                if !is_query && self.status.applied_index().0 < *index {
                    if now_ns < *since_ns + APPLY_WAIT_NS {
                        return None;
                    }
                    tracing::warn!(
                        index,
                        "cluster: the leader has executed a command that queries on this lagging node do not show yet"
                    );
                }
                Some(std::mem::take(response))
            }
            Stage::Done(response) => Some(std::mem::take(response)),
        }
    }

    /// `None` if no other node is known to be a live leader.
    fn send_to_leader(&mut self, call: &Call) -> Option<Stage> {
        let leader = self.status.leader();
        if [0, self.config.cluster.node].contains(&leader) || self.status.is_leader_silent() {
            return None;
        }
        // The clock keeps a response to an earlier process from matching a request of this one.
        let number = (self.forwarder.last_number + 1).max(self.platform.wall_ns());
        self.forwarder.last_number = number;
        let leader = NodeId(leader);
        self.send_message(AdminMessage {
            peer: leader,
            kind: AdminKind::Request,
            number,
            term: self.status.leader_history.leader_term(),
            bytes: [call.identity.as_bytes(), b"\n", &call.content].concat(),
        });
        Some(Stage::Sent { leader, number })
    }

    fn send_message(&mut self, message: AdminMessage) {
        let cluster = self.cluster.as_mut().expect("only a cluster has peers");
        cluster.channel().send(message);
        self.status.wakers.wake(AgentName::Consensus);
    }

    async fn handle_event(&mut self, event: ChannelEvent) {
        let now_ns = self.queries.steps().now_ns();
        let resend = Stage::Unsent { due_ns: now_ns + RESEND_NS };
        let (message, index) = match event {
            ChannelEvent::Message(message, index) => (message, index),
            ChannelEvent::Undelivered(number) => {
                return self.forwarder.advance(None, number, resend);
            }
            ChannelEvent::Disconnected(peer) => return self.forwarder.handle_disconnected(peer),
        };
        let next = match message.kind {
            AdminKind::Request => {
                let (kind, bytes) = match self.execute_forwarded(&message).await {
                    Some(response) => (AdminKind::Response, response),
                    None => (AdminKind::NotLeader, Vec::new()),
                };
                return self.send_message(AdminMessage { kind, bytes, ..message });
            }
            AdminKind::NotLeader => resend,
            AdminKind::Response => Stage::Applying { response: message.bytes, index, since_ns: now_ns },
        };
        self.forwarder.advance(Some(message.peer), message.number, next);
    }

    /// The peer has authorised the request. `None` if this node does not lead the request's term.
    async fn execute_forwarded(&mut self, message: &AdminMessage) -> Option<Vec<u8>> {
        if self.status.leading()? != message.term {
            return None;
        }
        let mut lines = message.bytes.splitn(2, |byte| *byte == b'\n');
        let identity = lines.next().and_then(identity::validated);
        let request = match Request::parse(lines.next().unwrap_or_default()) {
            Ok(request) => request,
            Err((id, problem)) => return Some(error(id, self.unparsed(&problem))),
        };
        let what = match identity {
            None => "the forwarded request has an invalid identity".to_owned(),
            Some(_) if !request.command.attributes().is_forwarded => format!(
                "the release of node {} does not support this request, and only the addressed node may execute it: upgrade that node",
                message.peer
            ),
            Some(_) if !self.is_in_charge(Some(&request.command)) => return None,
            Some(identity) => return self.execute_request(&request, identity).await,
        };
        Some(error(request.id, Problem::new(ProblemCode::Malformed, what)))
    }

    pub(crate) fn no_leader(&self) -> Problem {
        let why = match self.status.leader() {
            0 => "this node has no contact with a leader".to_owned(),
            leader => format!("the leader, node {leader}, is not reachable or does not serve yet"),
        };
        let what = format!("{why}; nothing was done. See `lockstep cluster status`");
        Problem::new(ProblemCode::NotLeader, what)
    }
}
