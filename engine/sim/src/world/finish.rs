//! The fault-free end of a run: the venue must serve every client again in time, and then all
//! client states are compared with the log.

use super::World;
use super::faults;
use crate::actors::client::SimClient;
use crate::invariant::{Invariant, Violation};
use crate::machine::{Machine, Role};
use std::time::Duration;

/// The longest simulated time after the last fault until every client can trade again.
pub const SERVES_WITHIN: Duration = Duration::from_secs(60);
/// The usual time from an abort until the restarted node has reached its peers.
const RESTART_NS: u64 = 2_000_000_000;

impl World {
    pub(super) fn end(&mut self) -> Result<(), Violation> {
        self.trace.note("faults end");
        faults::end(self);
        let until_ns = self.now_ns + SERVES_WITHIN.as_nanos() as u64;
        let has_recovered = |world: &Self| !world.outages.is_joining && world.outages.current.is_none();
        self.step_until(until_ns, "all nodes have recovered from the outage", has_recovered)?;
        if self.is_over {
            return Ok(());
        }
        if self.has_sites {
            self.await_all_hosts()?;
        }
        let until_ns = self.now_ns + SERVES_WITHIN.as_nanos() as u64;
        self.step_until(until_ns, "the last cluster command is done", |world| !world.has_cluster_command())?;
        self.step_until(until_ns, "the day has rolled", Self::has_rolled_to_today)?;
        while !self.open_venue(until_ns)? {}
        let opened_ns = self.now_ns;
        self.drain_gateways()?;
        // The gateways have their own deadline.
        let until_ns = until_ns + (self.now_ns - opened_ns);
        // Without a connection the barrier is not sent, and a cancel that gets no response would stay pending
        // (seed 22:283273555259200 of `gateways-sites`).
        self.step_until(until_ns, "every client has logged in", |world| world.clients.iter().all(SimClient::is_ready))?;
        for client in &mut self.clients {
            client.send_barrier(self.now_ns);
        }
        // A disconnected client has not received the fate of its orders.
        let has_no_pending = |client: &SimClient| client.is_ready() && client.trader.outbox().is_empty();
        self.step_until(until_ns, "every request has a response", |world| world.clients.iter().all(has_no_pending))?;
        let feed_began_ns = self.now_ns;
        self.converge_feed()?;
        // The feed has its own deadline.
        let until_ns = until_ns + (self.now_ns - feed_began_ns);
        if self.is_cluster() {
            let what = "all nodes and clients have the whole log";
            self.step_until(until_ns, what, Self::has_converged)?;
            let what = "every node has stored the addresses of all";
            self.step_until(until_ns, what, Self::have_moves_spread)?;
            while let Some(file) = self.unrestored() {
                let what = format!("{file} is restored");
                let next_ns = self.now_ns + 500_000_000;
                self.step_until(until_ns, &what, |world| world.now_ns >= next_ns)?;
            }
            return self.compare_final_state();
        }
        self.trace.note("the node stops cleanly");
        self.stop(0);
        self.step_until(until_ns, "the node has stopped", |world| world.machines[0].node.is_none())?;
        if self.is_over { Ok(()) } else { self.compare_final_state() }
    }

    /// Waits until the lost hosts have joined again. A new node aborts once at each poison record of the log, so that
    /// fault outlasts the others. The time for these restarts is added to the deadline.
    fn await_all_hosts(&mut self) -> Result<(), Violation> {
        let mut until_ns = self.now_ns + SERVES_WITHIN.as_nanos() as u64;
        while !self.is_whole() && !self.is_over {
            let aborts = self.aborts.len();
            let what = "every host has a node of the cluster";
            self.step_until(until_ns, what, |world| world.is_whole() || world.aborts.len() > aborts)?;
            until_ns += RESTART_NS * (self.aborts.len() - aborts) as u64;
        }
        Ok(())
    }

    /// Opens the day and lets all clients trade. Returns false if meanwhile the node exited, the
    /// leader changed or the day changed, because the commands may then be lost or stale.
    fn open_venue(&mut self, until_ns: u64) -> Result<bool, Violation> {
        // The power cycle of a hung host is the last fault. Under `local`, it would undo the commands below.
        self.step_until(until_ns, "no host hangs", |world| !world.machines.iter().any(Machine::is_hung))?;
        self.step_until(until_ns, "the node listens", |world| {
            let listens = |machine: &Machine| {
                let node = machine.node.as_ref();
                node.is_some_and(|node| node.status.listening().is_some())
            };
            let mut nodes = world.machines.iter().filter(|m| m.role != Role::Free);
            nodes.all(listens) && world.leader().is_some()
        })?;
        self.step_until(until_ns, "the venue is enabled", |world| world.suspended_leader().is_none())?;
        // An earlier command may still close the day.
        self.step_until(until_ns, "earlier commands are done", |world| !world.operator.is_waiting())?;
        self.audit()?;
        // The auditor reads the disk, which may lag behind the commit index, so it can see the
        // close of the day late.
        let state = |world: &Self| {
            let day = world.auditor.day();
            (world.starts, world.leader(), world.suspended_leader(), day.open, day.date)
        };
        let before = state(self);
        faults::open_for_all(self);
        let what = "every client is logged in and every command done";
        self.step_until(until_ns, what, |world| {
            let is_ready = world.clients.iter().all(SimClient::is_ready);
            state(world) != before || is_ready && !world.operator.is_waiting()
        })?;
        Ok(state(self) == before)
    }

    pub(super) fn step_until(
        &mut self,
        until_ns: u64,
        what: &str,
        done: impl Fn(&Self) -> bool,
    ) -> Result<(), Violation> {
        while !done(self) {
            if self.now_ns > until_ns {
                let what = format!("not within {SERVES_WITHIN:?}: {what}");
                return Err(Violation::new(Invariant::Liveness, what));
            }
            self.step()?;
            if self.is_over {
                return Ok(());
            }
        }
        Ok(())
    }

    /// Checks that the log has every message that a client received, and that each client's open
    /// orders match the state.
    fn compare_final_state(&mut self) -> Result<(), Violation> {
        self.check_feed()?;
        self.check_gateways()?;
        self.auditor.check_all_received("the final log")?;
        self.check_rolls()?;
        for client in &self.clients {
            let session = lockstep_record::SessionId(client.session);
            let state = self.auditor.machine().open_orders(session);
            let mut state: Vec<_> = state.map(|o| (o.user_ref.number, o.reference.0, o.open)).collect();
            let open = client.trader.orders().iter().filter(|(_, order)| !order.open.is_zero());
            let mut open: Vec<_> = open.map(|(id, o)| (id.user_ref, o.order_reference.0, o.open)).collect();
            state.sort_unstable();
            open.sort_unstable();
            if state != open {
                let session = client.session;
                let has = open.len();
                let what = format!("session {session} has {has} open orders, the state {}", state.len());
                return Err(Violation::new(Invariant::Durability, what));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message::StreamMessage;
    use crate::plan::scenario::Scenario;
    use crate::trace::Trace;
    use lockstep_admin_api::protocol::{Command, OpenDay};

    /// A venue that has run for two seconds without faults.
    fn venue() -> World {
        let scenario = Scenario::named("steady").unwrap();
        let mut world = World::new(1, scenario, &[], &Trace::default()).unwrap();
        trade(&mut world, 2);
        world
    }

    fn trade(world: &mut World, seconds: u64) {
        let until_ns = world.now_ns + seconds * 1_000_000_000;
        while world.now_ns < until_ns {
            world.step().unwrap();
            world.make_requests();
        }
    }

    /// Lets session 4 miss the end of the first day and the whole second day. It reconnects on the third.
    fn venue_with_a_client_two_days_behind() -> World {
        let mut world = venue();
        let mut absent = world.clients.pop().unwrap();
        absent.cut();
        for date in [20_261_218, 20_261_219] {
            for command in [Command::CloseDay, Command::OpenDay(OpenDay { date: Some(date), far_ahead: false })] {
                let node = world.machines[0].node.as_ref().unwrap();
                world.operator.give(&node.commands, command, &world.trace);
                trade(&mut world, 2);
            }
        }
        assert_eq!(world.auditor.day().date, 20_261_219);
        assert_eq!(&absent.session_name(), b"  20261217");
        absent.end_faults(world.now_ns);
        world.clients.push(absent);
        let until_ns = world.now_ns + SERVES_WITHIN.as_nanos() as u64;
        let is_back = |world: &World| &world.clients[3].session_name() == b"  20261219";
        let back = world.step_until(until_ns, "session 4 is back", is_back);
        assert!(back.is_ok(), "{back:?}: {:#?}", world.trace.last_events());
        world
    }

    /// Regression: a client replayed the rest of the day before yesterday, as the protocol allows.
    /// The auditor kept only two days of streams, so it never compared these messages, and reported
    /// them as lost at the next restart.
    #[test]
    fn messages_of_any_earlier_day_are_found_in_the_log() {
        let mut world = venue_with_a_client_two_days_behind();
        world.kill(0);
        world.end().unwrap();
    }

    /// Regression: a wrong message of the day before yesterday, or one beyond the end of its
    /// stream, passed unnoticed unless the node restarted afterwards.
    #[test]
    fn unlogged_message_of_an_earlier_day_is_a_violation() {
        for (number, invariant) in [(1, Invariant::Streams), (1_000_000, Invariant::Durability)] {
            let mut world = venue_with_a_client_two_days_behind();
            world.auditor.receive(StreamMessage::of(*b"  20261217", 4, number, b"?"));
            assert_eq!(world.end().unwrap_err().invariant, invariant);
        }
    }

    /// Regression: a power cut under `local` lost acknowledged orders. The streams continued under
    /// the same name, so their sequence and match numbers got a second meaning.
    #[test]
    fn clients_see_no_fork_when_a_power_cut_takes_acknowledged_orders() {
        let scenario = Scenario::named("local-power").unwrap();
        let mut truncations = 0;
        for seed in 1..=3 {
            let mut world = World::new(seed, scenario, &[], &Trace::default()).unwrap();
            for _ in 0..3 {
                trade(&mut world, 3);
                world.rush_until_ns = world.now_ns + 20_000_000;
                while world.now_ns < world.rush_until_ns {
                    world.step().unwrap();
                    world.make_requests();
                }
                world.cut_power(0).unwrap();
            }
            world.end().unwrap();
            truncations += world.clients.iter().map(|m| m.truncations).sum::<u32>();
        }
        assert!(truncations > 0, "no acknowledged order was lost");
    }

    /// Regression: the faults ended while a command to close the day was in progress. The operator
    /// had checked the day before that and did not reopen it, so all logins were rejected until the
    /// run failed.
    #[test]
    fn a_day_that_closes_at_the_very_end_is_opened_again() {
        let mut world = venue();
        let node = world.machines[0].node.as_ref().unwrap();
        world.operator.give(&node.commands, Command::CloseDay, &world.trace);
        world.end().unwrap();
    }

    /// Regression: the clock was 12 s ahead when the faults ended. Correcting it made the node
    /// exit, as intended, but the operator's commands were lost with it.
    #[test]
    fn commands_are_repeated_after_a_clock_correction_stops_the_node() {
        let mut world = venue();
        world.has_clock_faults = true;
        world.kill(0);
        let wall_ns = world.true_ns() + 12_000_000_000;
        world.machines[0].set_wall_ns(wall_ns);
        trade(&mut world, 2);
        world.end().unwrap();
        assert!(world.starts > 2, "the node never ended");
    }
}
