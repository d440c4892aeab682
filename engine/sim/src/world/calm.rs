//! The end of a run, without faults: the venue must serve every client again in time, and then all accounts are
//! compared.

use super::World;
use crate::machine::{Duty, Machine};
use crate::member::Member;
use crate::rule::{Broken, Rule};
use crate::trouble;
use std::time::Duration;

/// The longest simulated time after the last fault until every client can trade again.
pub const SERVES_WITHIN: Duration = Duration::from_secs(60);

impl World {
    pub(super) fn end(&mut self) -> Result<(), Broken> {
        self.diary.note("faults end");
        trouble::end(self);
        if self.has_sites {
            let until_ns = self.now_ns + SERVES_WITHIN.as_nanos() as u64;
            let what = "every host has a node of the group";
            self.step_until(until_ns, what, Self::is_whole)?;
        }
        let until_ns = self.now_ns + SERVES_WITHIN.as_nanos() as u64;
        self.step_until(until_ns, "the last cluster command is done", |world| {
            !world.has_cluster_command()
        })?;
        while !self.open_venue(until_ns)? {}
        for member in &mut self.members {
            member.settle(self.now_ns);
        }
        // A client that has lost its connection has not heard what became of its orders.
        let is_answered = |member: &Member| member.is_ready() && member.trader.outbox().is_empty();
        self.step_until(until_ns, "every request is answered", |world| {
            world.members.iter().all(is_answered)
        })?;
        if self.is_group() {
            let what = "all nodes and clients have the whole log";
            self.step_until(until_ns, what, Self::has_settled)?;
            return self.compare_accounts();
        }
        self.diary.note("the node stops cleanly");
        self.stop(0);
        self.step_until(until_ns, "the node has stopped", |world| {
            world.machines[0].node.is_none()
        })?;
        match self.is_over {
            true => Ok(()),
            false => self.compare_accounts(),
        }
    }

    /// Opens the day and lets all members trade. Returns false if the node ended meanwhile, another one leads or the
    /// day has changed, because then the commands may be lost or outdated.
    fn open_venue(&mut self, until_ns: u64) -> Result<bool, Broken> {
        self.step_until(until_ns, "the node listens", |world| {
            let listens = |machine: &Machine| {
                let node = machine.node.as_ref();
                node.is_some_and(|node| node.status.listening().is_some())
            };
            let mut nodes = world.machines.iter().filter(|m| m.duty != Duty::Free);
            nodes.all(listens) && world.leader().is_some()
        })?;
        // An earlier command may still close the day.
        self.step_until(until_ns, "earlier commands are done", |world| {
            !world.operator.is_waiting()
        })?;
        self.audit()?;
        // The auditor reads the disk, which may trail the commit index: it can learn late that the day is closed.
        let state = |world: &Self| {
            let day = world.auditor.day();
            (world.starts, world.leader(), day.open, day.date)
        };
        let before = state(self);
        trouble::open_for_all(self);
        let what = "every client is logged in and every command done";
        self.step_until(until_ns, what, |world| {
            let is_ready = world.members.iter().all(Member::is_ready);
            state(world) != before || is_ready && !world.operator.is_waiting()
        })?;
        Ok(state(self) == before)
    }

    fn step_until(
        &mut self,
        until_ns: u64,
        what: &str,
        done: impl Fn(&Self) -> bool,
    ) -> Result<(), Broken> {
        while !done(self) {
            if self.now_ns > until_ns {
                let what = format!("not within {SERVES_WITHIN:?}: {what}");
                return Err(Broken::new(Rule::Serves, what));
            }
            self.step()?;
            if self.is_over {
                return Ok(());
            }
        }
        Ok(())
    }

    /// Checks that the log has every message that a client got, and that the open orders of each client are those of the state.
    fn compare_accounts(&mut self) -> Result<(), Broken> {
        self.auditor.check_all_heard("the final log")?;
        for member in &self.members {
            let session = lockstep_record::SessionId(member.session);
            let state = self.auditor.machine().open_orders(session);
            let mut state: Vec<_> = state
                .map(|o| (o.user_ref.number, o.reference.0, o.open))
                .collect();
            let client = member
                .trader
                .orders()
                .iter()
                .filter(|(_, order)| order.open > 0);
            let mut client: Vec<_> = client
                .map(|(id, o)| (id.user_ref, o.order_reference.0, o.open))
                .collect();
            state.sort_unstable();
            client.sort_unstable();
            if state != client {
                let (session, has) = (member.session, client.len());
                let what = format!(
                    "session {session} has {has} open orders, the state {}",
                    state.len()
                );
                return Err(Broken::new(Rule::NothingLost, what));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::auditor::Told;
    use crate::diary::Diary;
    use crate::scenario::Scenario;
    use lockstep_api::admin::protocol::{Command, OpenDay};

    /// A venue that has run for two seconds without faults.
    fn venue() -> World {
        let scenario = Scenario::named("steady").unwrap();
        let mut world = World::new(1, scenario, &[], &Diary::default()).unwrap();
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
        let mut absent = world.members.pop().unwrap();
        absent.cut();
        for date in [20_261_218, 20_261_219] {
            for command in [
                Command::CloseDay,
                Command::OpenDay(OpenDay { date: Some(date) }),
            ] {
                let node = world.machines[0].node.as_ref().unwrap();
                (world.operator).give(&node.commands, command, &world.diary);
                trade(&mut world, 2);
            }
        }
        assert_eq!(world.auditor.day().date, 20_261_219);
        assert_eq!(&absent.session_name(), b"  20261217");
        absent.come_back(world.now_ns);
        world.members.push(absent);
        let until_ns = world.now_ns + SERVES_WITHIN.as_nanos() as u64;
        let is_back = |world: &World| &world.members[3].session_name() == b"  20261219";
        let back = world.step_until(until_ns, "session 4 is back", is_back);
        assert!(back.is_ok(), "{back:?}: {:#?}", world.diary.last_events());
        world
    }

    /// Story: a client read the rest of the day before yesterday, as the protocol allows. The auditor kept only two days of
    /// streams, so it never compared these messages, and reported them as lost at the next restart.
    #[test]
    fn messages_of_any_earlier_day_are_found_in_the_log() {
        let mut world = venue_with_a_client_two_days_behind();
        world.kill(0);
        world.end().unwrap();
    }

    /// Story: a wrong message of the day before yesterday, or one beyond the end of its stream, passed unnoticed unless the node
    /// restarted afterwards.
    #[test]
    fn a_message_of_an_earlier_day_that_is_not_in_the_log_breaks_a_rule() {
        for (number, rule) in [(1, Rule::Streams), (1_000_000, Rule::NothingLost)] {
            let mut world = venue_with_a_client_two_days_behind();
            world
                .auditor
                .hear(Told::of(*b"  20261217", 4, number, b"?"));
            assert_eq!(world.end().unwrap_err().rule, rule);
        }
    }

    /// Story: a power cut under `local` took acknowledged orders. The streams went on under the same name, so their numbers and
    /// match numbers got a second meaning.
    #[test]
    fn clients_see_no_fork_when_a_power_cut_takes_acknowledged_orders() {
        let scenario = Scenario::named("local-power").unwrap();
        let mut truncations = 0;
        for seed in 1..=3 {
            let mut world = World::new(seed, scenario, &[], &Diary::default()).unwrap();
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
            truncations += world.members.iter().map(|m| m.truncations).sum::<u32>();
        }
        assert!(truncations > 0, "no acknowledged order was lost");
    }

    /// Story: the faults ended while a command to close the day was in progress. The operator had checked the day
    /// before that, so nobody opened it again, and all logins were refused until the run failed.
    #[test]
    fn a_day_that_closes_at_the_very_end_is_opened_again() {
        let mut world = venue();
        let node = world.machines[0].node.as_ref().unwrap();
        (world.operator).give(&node.commands, Command::CloseDay, &world.diary);
        world.end().unwrap();
    }

    /// Story: the clock was 12 s ahead when the faults ended. Correcting it ended the node, as intended, but the
    /// operator's commands were lost with it.
    #[test]
    fn a_node_that_ends_because_its_clock_is_set_right_is_given_the_commands_again() {
        let mut world = venue();
        world.has_clock_trouble = true;
        world.kill(0);
        let wall_ns = world.true_ns() + 12_000_000_000;
        world.machines[0].set_wall_ns(wall_ns);
        trade(&mut world, 2);
        world.end().unwrap();
        assert!(world.starts > 2, "the node never ended");
    }
}
