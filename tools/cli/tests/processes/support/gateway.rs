//! A cluster behind a gateway, and a client that never reconnects.

use crate::cluster::Cluster;
use crate::support::admin;
use crate::support::raw::{Packet, Raw, bid, cancel, login_packet, user_ref_of};
use crate::support::wait::{wait_for, wait_until};
use crate::venue::{VenueDir, VenueOptions};
use lockstep_record::event::RejectReason;
use lockstep_test_venues::gateway::GatewayDir;
use lockstep_venue_runner::process::VenueProcess;
use lockstep_wire::ouch::Outbound;
use lockstep_wire::soup::Login;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

/// The default could expire on a loaded host.
pub const LONG_GRACE: &str = "grace = \"2m\"";
const ACCOUNT_QUERY: &[u8] = b"Q";

/// A client with one TCP connection for its whole life, which never resends.
pub struct Plain {
    pub raw: Raw,
    /// Encodes its order with a UserRefNum.
    pub order: fn(u32) -> Vec<u8>,
    /// The last UserRefNum that was sent, and the last one whose responses were checked.
    pub sent: u32,
    pub checked: u32,
}

impl Plain {
    /// Logs in, and leaves an order in the book, which nothing may cancel.
    pub fn new(address: SocketAddr, login: &Login) -> Self {
        let mut this = Self { raw: log_in(address, login), order: bid, sent: 0, checked: 0 };
        this.leave_order();
        this
    }

    pub fn leave_order(&mut self) {
        wait_until("a resting order", || {
            self.sent += 1;
            self.raw.message(&(self.order)(self.sent));
            self.is_accepted(self.sent)
        });
        self.checked = self.sent;
    }

    pub fn of_session(gateway: &GatewayDir, venue: &VenueDir, session: u32) -> Self {
        Self::new(gateway.address, &venue.login(session, 0).expect("a login"))
    }

    /// Continues on a new connection.
    pub fn move_to(&mut self, address: SocketAddr, login: &Login) {
        self.raw = log_in(address, login);
    }

    /// Sends one round of requests. If one of them were lost, repeated or reordered, the responses would differ: the
    /// first cancel is silent only before the order, and each query has a response.
    pub fn send_round(&mut self) {
        self.sent += 1;
        let order = (self.order)(self.sent);
        let cancel = cancel(self.sent);
        for request in [&cancel, &order, ACCOUNT_QUERY, &cancel] {
            self.raw.message(request);
        }
    }

    /// Checks the responses to all rounds. Returns the number of orders that were rejected as stale.
    pub fn check_rounds(&mut self) -> u32 {
        let mut stale = 0;
        while self.checked < self.sent {
            self.checked += 1;
            let is_accepted = self.is_accepted(self.checked);
            assert_eq!(self.response(), (b'Q', None), "round {}", self.checked);
            if is_accepted {
                assert_eq!(self.response(), (b'C', Some(self.checked)));
            }
            stale += u32::from(!is_accepted);
        }
        stale
    }

    /// Reads the response to an order, which is either accepted or stale.
    fn is_accepted(&mut self, user_ref: u32) -> bool {
        let message = self.message();
        assert_eq!(user_ref_of(&message), Some(user_ref), "{message:?}");
        match Outbound::parse(&message).expect("a valid message") {
            Outbound::Accepted(_) => true,
            Outbound::Rejected(it) if it.reason() == RejectReason::Stale as u16 => false,
            _ => panic!("order {user_ref}: {message:?}"),
        }
    }

    pub fn response(&mut self) -> (u8, Option<u32>) {
        let message = self.message();
        (message[0], user_ref_of(&message))
    }

    /// The next message that is not a System Event. Any other packet than a heartbeat is a failure.
    pub fn message(&mut self) -> Vec<u8> {
        loop {
            match self.raw.next_packet() {
                Packet::Message(_, message) if message[0] == b'S' => {}
                Packet::Message(_, message) => return message,
                other => panic!("after round {}: {other:?}", self.checked),
            }
        }
    }

    /// Checks that a new order is accepted.
    #[track_caller]
    pub fn trade(&mut self) {
        wait_until("an order that is not stale", || {
            self.send_round();
            self.check_rounds() == 0
        });
    }

    /// Sends rounds without waiting for responses while `fault` runs, then checks them all and trades. Returns the
    /// number of stale orders.
    pub fn through(&mut self, fault: impl FnOnce()) -> u32 {
        struct SetOnDrop<'a>(&'a AtomicBool);
        impl Drop for SetOnDrop<'_> {
            fn drop(&mut self) {
                self.0.store(true, Ordering::Relaxed);
            }
        }
        let is_over = AtomicBool::new(false);
        self.send_round();
        thread::scope(|scope| {
            scope.spawn(|| {
                while !is_over.load(Ordering::Relaxed) {
                    self.send_round();
                    thread::sleep(Duration::from_millis(3));
                }
            });
            // Also if `fault` panics.
            let _over = SetOnDrop(&is_over);
            fault();
        });
        let stale = self.check_rounds();
        self.trade();
        stale
    }

    /// Waits for the end of the connection, which must bring nothing but a Debug packet. Returns its text.
    pub fn debug_text(mut self) -> String {
        match &self.raw.receive_until_closed()[..] {
            [Packet::Debug(text)] => text.clone(),
            other => panic!("expected one Debug packet: {other:?}"),
        }
    }
}

/// A gateway rejects logins while it has no leader, and after a stall.
fn log_in(address: SocketAddr, login: &Login) -> Raw {
    wait_for("a login", || {
        let mut raw = Raw::connect(address);
        raw.try_send(&login_packet(login));
        matches!(raw.next_packet(), Packet::Accepted(_)).then_some(raw)
    })
}

pub fn cancel_on_disconnect(venue: &VenueDir, user: &str) {
    let flag = "--cancel-on-disconnect=true";
    admin::good(venue, &["define", "session", "--user", user, flag]);
}

/// A running cluster with a gateway. Its client has cancel-on-disconnect. `timeouts` holds lines for `[cluster]`.
pub fn cluster_with_client(
    binary: &Path,
    path: &Path,
    nodes: usize,
    plan: &VenueOptions,
    timeouts: &str,
) -> (Cluster, GatewayDir, VenueProcess, Plain) {
    let mut cluster = Cluster::create(binary, path, nodes, plan, timeouts).expect("nodes");
    let gateway = GatewayDir::for_cluster(&path.join("gateway"), &cluster, LONG_GRACE);
    let gateway = gateway.expect("its files");
    // The client sends no heartbeats, and on a busy host an election can take longer than the default idle time.
    let text = std::fs::read_to_string(gateway.config()).expect("its configuration");
    let text = text.replacen("[network]\n", "[network]\npeer_timeout = \"1h\"\n", 1);
    std::fs::write(gateway.config(), text).expect("its configuration");
    let process = gateway.start(binary).expect("the gateway listens");
    (0..nodes).for_each(|at| cluster.start(at).expect("a node listens"));
    gateway.await_leader().expect("a leader");
    let venue = &cluster.nodes[0].directory;
    cancel_on_disconnect(venue, "T1");
    let client = Plain::of_session(&gateway, venue, 1);
    (cluster, gateway, process, client)
}
