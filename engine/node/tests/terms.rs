//! What a new leader continues: the trading day, the clock, definitions, passwords, and what the last one had announced.

use super::by_hand::{Client, TEN_O_CLOCK_NS};
use super::group::Group;
use lockstep_api::config::AfterOutage;
use lockstep_journal::storage::Storage;
use lockstep_runtime::platform::Platform;
use std::time::Duration;

const HOUR: Duration = Duration::from_secs(3_600);
const LOOK: Duration = Duration::from_millis(1_100);

/// The leader dies, and the next one serves clients.
fn fail_over(group: &mut Group) -> usize {
    let dead = group.await_leader();
    group.nodes[dead].running = None;
    group.await_leader()
}

/// Story: the first leader of a new group died before it had written the definitions. The next one took this for an
/// ordinary failover and wrote none: clients were served, but there was no session and no instrument.
#[test]
fn a_start_that_its_leader_did_not_complete_is_completed_by_the_next() {
    let mut interrupted = 0;
    for steps in 0.. {
        let mut group = Group::new();
        let leads = |group: &Group| {
            let mut nodes = group.nodes.iter();
            nodes.position(|node| node.status().is_some_and(|s| s.leading().is_some()))
        };
        group.run("an election", |group| leads(group).is_some());
        let first = leads(&group).unwrap();
        (0..steps).for_each(|_| group.step());
        if group.leader().is_some() {
            break;
        }
        interrupted += 1;
        group.nodes[first].running = None;
        let mut clients = group.log_in(Default::default());
        group.trade(&mut clients, 1);
        let leader = group.leader().unwrap();
        let status = group.tell(leader, r#""show_status""#);
        assert_eq!(
            (&status["instruments"], &status["sessions"]),
            (&1.into(), &2.into())
        );
        // Sessions that do not come back after a failover lose their orders.
        assert_eq!(status["grace_ns"], 30_000_000_000u64);
    }
    assert!(interrupted > 1, "{interrupted}");
}

/// What an operator has changed since the start must survive a change of the leader, also on a node that has restarted.
#[test]
fn definitions_of_the_file_are_not_applied_again_when_the_leader_changes() {
    let mut group = Group::new();
    let leader = group.await_leader();
    group.tell(leader, r#"{"set_grace":{"grace_ns":0}}"#);
    group.tell(leader, r#"{"define_session":{"id":2,"user":"CAROL"}}"#);
    for other in [1, 2].map(|after| (leader + after) % 3) {
        group.nodes[other].running = None;
        group.nodes[other].start();
        group.run_for(LOOK);
    }
    let next = fail_over(&mut group);
    assert_eq!(group.tell(next, r#""show_status""#)["grace_ns"], 0);
    // The session has the password of its entry in the file, which still names bob.
    let address = group.nodes[next].address();
    let mut carol = Client::connect(&group.network, address, "CAROL", Vec::new());
    group.run("a login", |_| {
        carol.hear();
        carol.is_in
    });
}

/// Story: the leader's disk was nearly full, so it refused new orders until an operator made room, although the disks of the
/// other nodes had plenty.
#[test]
fn a_leader_whose_disk_is_nearly_full_hands_over_before_it_refuses_orders() {
    let mut group = Group::new();
    let set_room = |group: &Group, at: usize, free: u64| {
        let disk = &group.nodes[at].disk;
        let room = disk.room().unwrap();
        disk.set_size(room.size - room.free + free);
    };
    let mut clients = group.log_in(Default::default());
    group.trade(&mut clients, 1);
    let first = group.leader().unwrap();
    set_room(&group, first, 1 << 20);
    group.run("another leader", |group| {
        group.leader().is_some_and(|leader| leader != first)
    });
    let second = group.leader().unwrap();
    // An order that is refused ends this.
    let mut clients = group.log_in(clients.map(|client| client.told));
    group.trade(&mut clients, 2);

    // If no node has room, the leader stays, and refuses new orders until there is room again.
    let third = 3 - first - second;
    set_room(&group, third, 1 << 20);
    group.run_for(2 * LOOK);
    set_room(&group, second, 1 << 20);
    let await_entry = |group: &mut Group, is_cancel_only: bool| {
        for _ in 0..20 {
            let leader = group.await_leader();
            let status = group.tell(leader, r#""show_status""#);
            if status["is_cancel_only"] == is_cancel_only {
                return;
            }
            group.run_for(LOOK / 4);
        }
        panic!("is_cancel_only should be {is_cancel_only}");
    };
    await_entry(&mut group, true);
    assert_eq!(group.leader(), Some(second));
    set_room(&group, third, 1 << 30);
    await_entry(&mut group, false);
    assert_eq!(group.leader(), Some(third));
}

/// Story: a group that was stopped in the evening went on with that trading day on the next morning. The same happened
/// when two of three machines were away over midnight.
#[test]
fn a_day_that_ended_while_nobody_was_served_is_closed_before_clients_come_back() {
    for is_stopped in [true, false] {
        let mut group = Group::new();
        let mut clients = group.log_in(Default::default());
        group.trade(&mut clients, 1);
        let leader = group.leader().unwrap();
        let day = group.tell(leader, r#""show_day""#);
        assert_eq!(
            (&day["open"], &day["date"]),
            (&true.into(), &20_261_217.into())
        );
        let away = [1, 2, 3].map(|after| (leader + after) % 3);
        let away = &away[usize::from(!is_stopped)..];
        for at in away {
            match is_stopped {
                true => drop(group.stop(*at)),
                false => group.nodes[*at].running = None,
            }
        }
        group.run_for(LOOK);
        group.pass(22 * HOUR);
        away.iter().for_each(|at| group.nodes[*at].start());
        let leader = group.await_leader();
        let day = group.tell(leader, r#""show_day""#);
        assert_eq!(
            (&day["open"], &day["date"]),
            (&true.into(), &20_261_218.into())
        );
    }
}

/// Story: two of three machines were down for an hour, in which an auction should have ended. The third node had followed
/// a leader before, so it took this for a failover: the auction traded before any member could log in.
#[test]
fn an_auction_that_fell_due_while_the_group_had_no_majority_does_not_trade() {
    let auction =
        r#"{"start_auction":{"symbol":"AAAA","auction":"volatility","duration_ms":60000}}"#;
    for (outage, state) in [(HOUR, "halted"), (Duration::ZERO, "volatility_auction")] {
        let mut group = Group::with(|config| config.day.after_outage = AfterOutage::Halt);
        let [mut alice, mut bob] = group.log_in(Default::default());
        let first = group.leader().unwrap();
        group.tell(first, auction);
        alice.order(1, b'B');
        bob.order(1, b'S');
        group.run("orders", |_| {
            let mut clients = [&mut alice, &mut bob].into_iter();
            clients.all(|client| client.hear().ends_with(b"A"))
        });
        let second = fail_over(&mut group);
        // Only the third node has what the second one writes, so it must lead.
        group.tell(second, r#"{"set_grace":{"grace_ns":1000000000000}}"#);
        group.agree();
        group.run_for(LOOK);
        group.nodes[second].running = None;
        group.run_for(LOOK / 4);
        group.pass(outage);
        group.nodes[first].start();
        assert_eq!(group.await_leader(), 3 - first - second);
        let third = group.leader().unwrap();
        let instruments = group.tell(third, r#""show_instruments""#);
        assert_eq!(instruments[0]["state"], state);
    }
}

/// Story: an operator announced the close of the day. The leader changed, and the day stayed open.
#[test]
fn an_announced_close_outlives_the_leader() {
    let mut group = Group::new();
    let leader = group.await_leader();
    let announce = r#"{"close_day_in":{"delay_ms":2000}}"#;
    let told = group.tell(leader, announce);
    let closes_at = told["closes_at"].as_u64().unwrap();
    let next = fail_over(&mut group);
    assert_eq!(group.tell(next, r#""show_day""#)["closes_at"], closes_at);
    group.run_for(Duration::from_secs(3));
    let day = group.tell(next, r#""show_day""#);
    assert_eq!(
        (&day["open"], &day["date"]),
        (&false.into(), &20_261_217.into())
    );
}

/// Story: an operator edited the file on all nodes and ran `reload --apply` on the leader. After the next failover the old
/// passwords and the old calendar counted again, and a new user could not log in.
#[test]
fn a_new_leader_goes_by_the_file_as_it_is_now() {
    let mut group = Group::new();
    let leader = group.await_leader();
    for node in &mut group.nodes {
        node.edit_file(|text| {
            let text = text.replace("user = \"bob\"", "user = \"carol\"");
            text.replace("[day]\n", "[day]\nclose_at = \"17:00\"\n")
        });
    }
    group.tell(leader, r#"{"reload":{"apply":true}}"#);
    let next = fail_over(&mut group);
    let address = group.nodes[next].address();
    let login = |user| Client::connect(&group.network, address, user, Vec::new());
    let (mut bob, mut carol) = (login("BOB"), login("CAROL"));
    group.run("answers", |_| {
        bob.hear();
        carol.hear();
        carol.is_in && bob.is_lost
    });
    assert!(!bob.is_in);
    let day = group.tell(next, r#""show_day""#);
    assert_eq!(
        day["closes_at"],
        TEN_O_CLOCK_NS + 7 * HOUR.as_nanos() as u64
    );

    // A file that nobody can read must not keep the venue down.
    let dead = (0..3)
        .find(|at| group.nodes[*at].running.is_none())
        .unwrap();
    group.nodes[dead].start();
    group.agree();
    for node in &mut group.nodes {
        node.edit_file(|text| text + "[nonsense");
    }
    let next = fail_over(&mut group);
    let mut carol = Client::connect(
        &group.network,
        group.nodes[next].address(),
        "CAROL",
        carol.told,
    );
    group.run("a login", |_| {
        carol.hear();
        carol.is_in
    });
}

/// Story: time synchronisation set the clocks of the followers 15 hours forward. The leader died, and the next one wrote
/// its time into the log: the day was closed at ten in the morning, and venue time never goes back.
#[test]
fn a_wrong_clock_does_not_move_the_group_s_time() {
    let mut group = Group::new();
    let mut clients = group.log_in(Default::default());
    group.trade(&mut clients, 1);
    group.run_for(LOOK);
    let leader = group.leader().unwrap();
    let leap = |group: &Group, at: usize| {
        let machine = &group.nodes[at].machine;
        machine.set_wall_ns(machine.wall_ns() + 15 * HOUR.as_nanos() as u64);
    };
    leap(&group, (leader + 1) % 3);
    leap(&group, (leader + 2) % 3);
    let next = fail_over(&mut group);
    let mut clients = group.log_in(clients.map(|client| client.told));
    group.trade(&mut clients, 2);
    group.run_for(2 * LOOK);
    let status = group.tell(next, r#""show_status""#);
    let passed_ns = status["timestamp"].as_u64().unwrap() - TEN_O_CLOCK_NS;
    assert!(passed_ns < 60_000_000_000, "{passed_ns}");
    assert_eq!(status["day"]["date"], 20_261_217);

    // The first node comes back with a right clock, and is the better leader.
    group.nodes[leader].start();
    group.run("the node with a right clock", |group| {
        group.leader() == Some(leader)
    });
}

/// Story: the leader's clock leapt, and its process ended. Clients waited for an election, and the node for an operator.
#[test]
fn a_leader_whose_clock_leaps_hands_over_and_stays() {
    let mut group = Group::new();
    let mut clients = group.log_in(Default::default());
    group.trade(&mut clients, 1);
    group.run_for(LOOK);
    let leader = group.leader().unwrap();
    let machine = &group.nodes[leader].machine;
    machine.set_wall_ns(machine.wall_ns() - HOUR.as_nanos() as u64);
    group.run("another leader", |group| {
        group.leader().is_some_and(|next| next != leader)
    });
    let mut clients = group.log_in(clients.map(|client| client.told));
    group.trade(&mut clients, 2);
    group.agree();
}
