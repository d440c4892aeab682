//! The durability that a voter states in drop copy. The tests play consensus too.

use super::*;
use crate::server::standby::AWAIT_STANDBY;
use lockstep_admin_api::protocol::Durability;
use lockstep_pipeline::status::{AppliedDigest, Status};
use lockstep_record::LogIndex;

const OWN: StreamId = StreamId(7);

struct Voter {
    node: Harness,
    status: Arc<Status>,
}

impl Voter {
    /// Batch 1 has begun the session, and is on a standby.
    fn new() -> Self {
        let mut node = Harness::new();
        let status = Arc::new(Status::new(AppliedDigest::default(), LogIndex(1)));
        status.set_durability(Durability::Disk);
        status.set_standby_index(Some(LogIndex(1)));
        node.agent.server.shared = Arc::new(Shared::new(Arc::clone(&status)));
        node.agent.server.shared.set_live_until(u64::MAX);
        Self { node, status }
    }

    fn login(&mut self, request: &[u8]) -> Client {
        let mut client = self.node.connect(2, DROP_COPY);
        client.send(&[request, &login_packet("WALLET", FIRST, "1")].concat());
        self.node.run_until_idle();
        let mut logins = self.node.logins.lock().unwrap();
        let id = logins.begun.pop().unwrap();
        logins.verdicts.push_back((id, Verdict::Granted(OWN)));
        client
    }

    fn commit(&mut self, index: u64, messages: u64) {
        self.status.set_commit_index(LogIndex(index));
        self.node.publish(OWN, messages);
        self.node.run_until_idle();
    }

    /// What the client receives when a standby has the batches up to `stored`.
    fn read(&mut self, client: &mut Client, stored: Option<u64>) -> String {
        self.status.set_standby_index(stored.map(LogIndex));
        let words = self.node.drain(client).into_iter().filter_map(|seen| match seen {
            Seen::Accepted(..) | Seen::Heartbeat => None,
            Seen::Debug(text) => Some(text.replace("durability ", "")),
            Seen::Messages(_, numbers) => Some(format!("{numbers:?}")),
            other => Some(format!("{other:?}")),
        });
        words.collect::<Vec<_>>().join(" ")
    }
}

#[test]
fn a_wallet_follows_a_standby_that_never_catches_up() {
    let mut voter = Voter::new();
    let mut wallet = voter.login(AWAIT_STANDBY);
    voter.commit(2, 5_000);
    assert_eq!(voter.read(&mut wallet, Some(1)), "");
    for (index, wanted) in [(3, "standby 1..5001"), (4, "5001..5003"), (5, "5003..5005")] {
        voter.commit(index, 2);
        voter.node.run_ms(1_500);
        assert_eq!(voter.read(&mut wallet, Some(index - 1)), wanted);
    }
    // A new connection continues with the same sample. A wallet of release 0.3.0 sends no request.
    drop(wallet);
    voter.commit(6, 2);
    let mut old = voter.login(b"");
    assert_eq!(voter.read(&mut old, Some(5)), "standby 1..5007 disk 5007..5009");
}

#[test]
fn without_a_standby_only_a_wallet_waits_and_then_learns_the_truth() {
    // The standby is lost, or replaced by one that has less.
    for stored in [None, Some(1)] {
        let mut voter = Voter::new();
        voter.commit(2, 3);
        let mut first = voter.login(AWAIT_STANDBY);
        assert_eq!(voter.read(&mut first, Some(2)), "standby 1..4");
        let mut wallet = voter.login(AWAIT_STANDBY);
        assert_eq!(voter.read(&mut wallet, stored), "");
        let mut other = voter.login(b"");
        assert_eq!(voter.read(&mut other, stored), "disk 1..4");
        voter.node.run_ms(2_100);
        assert_eq!(voter.read(&mut wallet, stored), "disk 1..4");
        // No message has waited for this one, so its request still holds.
        voter.commit(3, 1);
        assert_eq!(voter.read(&mut first, stored), "");
        assert_eq!(voter.read(&mut first, Some(3)), "4..5");
    }
}

#[test]
fn the_end_of_a_session_and_the_name_of_the_next_wait_too() {
    let mut voter = Voter::new();
    let mut wallet = voter.login(AWAIT_STANDBY);
    voter.commit(2, 1);
    voter.node.end_session();
    voter.commit(3, 0);
    assert_eq!(voter.read(&mut wallet, Some(2)), "standby 1..2");
    voter.node.begin_day(SECOND, 20_261_218, false);
    voter.commit(4, 1);
    assert_eq!(voter.read(&mut wallet, Some(3)), "");
    let end = format!("next session {SECOND} EndOfSession Closed");
    let mut other = voter.login(b"");
    assert_eq!(voter.read(&mut other, Some(3)), format!("standby 1..2 disk {end}"));
    assert_eq!(voter.read(&mut wallet, Some(4)), end);
}
