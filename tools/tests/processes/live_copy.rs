//! `archive.live`: a folder that has the whole log, from which a venue can start when everything else is lost.

use crate::common::{
    Fixture, LAYOUT, PATIENCE, Page, binary, plan, run_page, stop_in_order, succeed, wait_until,
};
use crate::flow::Flow;
use crate::group::Group;
use crate::raw::{Raw, bid};
use crate::replace::{CLUSTER, NODES, cluster, status};
use crate::venue::VenuePlan;
use lockstep_node::runtime::counters::CounterId;
use lockstep_tools::harness::child::WithDeadline;
use std::process::Command;

/// Story: a fire took the only machine. Its archive was on another one, and had everything but the open segment: the whole day.
#[test]
fn a_venue_starts_from_its_cold_copy_alone() {
    let (fixture, venue) = Fixture::serving(VenuePlan {
        more: format!("{LAYOUT}\n[archive]\ndirectory = \"copy\"\nlive = true\n"),
        ..plan()
    });
    let folder = &fixture.folder;
    let mut client = Raw::logged_in(venue.address, folder, 1, 1);
    for user_ref in 1..=50 {
        client.message(&bid(user_ref));
        client.hear_of(b'A', user_ref);
    }
    let applied = fixture.counter(CounterId::AppliedSequence);
    wait_until("the copy has all", || {
        fixture.counter(CounterId::CopiedSequence) >= applied
    });
    let next = client.next_number();
    venue.kill().expect("its end");
    std::fs::remove_dir_all(folder.data()).expect("the fire");
    let _ = std::fs::remove_file(folder.log_buffer());

    run_page("Only the cold copy is left", &folder.path);
    let venue = fixture.start();
    let mut client = Raw::logged_in(venue.address, folder, 1, next);
    client.message(&bid(51));
    client.hear_of(b'A', 51);
    // All messages of the day are there.
    let mut client = Raw::logged_in(venue.address, folder, 1, 1);
    client.hear_of(b'A', 50);
    let (_, sequence) = stop_in_order(venue).state().expect("a state");

    // The copy of the restored venue goes on in the same folder.
    std::fs::remove_dir_all(folder.data()).expect("another fire");
    let _ = std::fs::remove_file(folder.log_buffer());
    run_page("Only the cold copy is left", &folder.path);
    let venue = fixture.start();
    let (_, later) = stop_in_order(venue).state().expect("a state");
    assert!(later >= sequence, "{later} of {sequence}");
}

/// Story: the document said to start the restored venue alone, and then as the first node of a group. It waited for the members that its log
/// names, for ever.
#[test]
fn a_group_goes_on_from_the_cold_copy_of_one_node() {
    let temporary = tempfile::tempdir().expect("temporary folder");
    let plan = VenuePlan {
        more: format!("{LAYOUT}\n[archive]\ndirectory = \"copy\"\nlive = true\n"),
        ..plan()
    };
    let group = Group::create(binary(), temporary.path(), NODES, &plan, CLUSTER);
    let mut group = group.expect("three folders");
    (0..NODES).for_each(|at| group.start(at).expect("a node listens"));
    let mut flow = Flow::new(&group.nodes[0].folder, 7).expect("clients");
    let leader = flow.find_leader(&group.addresses(), PATIENCE);
    let leader = group.node_at(leader.expect("a leader")).expect("its place");
    // From now on the log names the members.
    let folder = group.nodes[leader].folder.clone();
    succeed(&mut cluster(&folder, &["policy", "replicated"]));
    let mut client = Raw::logged_in(group.nodes[leader].clients, &folder, 1, 1);
    for user_ref in 1..=50 {
        client.message(&bid(user_ref));
        client.hear_of(b'A', user_ref);
    }
    let applied = group.nodes[leader].counter(CounterId::AppliedSequence);
    wait_until("the copy has all", || {
        group.nodes[leader].counter(CounterId::CopiedSequence) >= applied
    });
    // Story: a node that had lost its group told old rules as the present ones.
    let features = || {
        let mut list = Command::new(binary());
        list.args(["feature", "list", "--config"])
            .arg(folder.config());
        let output = list.output_in_time().expect("the binary runs");
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stderr).expect("UTF-8")
    };
    assert_eq!(features(), "");
    for node in (0..NODES).filter(|node| *node != leader) {
        group.kill(node).expect("its end");
    }
    wait_until("it says that it is alone", || {
        features().contains("knows no node that leads its group")
    });
    for node in 0..NODES {
        group.kill(node).expect("its end");
        let lost = &group.nodes[node].folder;
        std::fs::remove_dir_all(lost.data()).expect("the fire");
        let _ = std::fs::remove_file(lost.log_buffer());
    }

    let mut page = Page::open("Only the cold copy of a group is left");
    succeed(&mut page.next("the new machine", &folder));
    group.start(leader).expect("it listens");
    succeed(&mut page.next("the new machine", &folder));
    page.close();
    let address = flow.find_leader(&group.addresses(), PATIENCE);
    assert_eq!(address.ok(), Some(group.nodes[leader].clients));
    let mut client = Raw::logged_in(group.nodes[leader].clients, &folder, 1, 1);
    client.hear_of(b'A', 50);
    client.message(&bid(51));
    client.hear_of(b'A', 51);
    let told = status(&folder).cut_off;
    assert_eq!(told.len(), NODES - 1, "{told:?}");
    // Story: the next node got the number of one that was cut off, and `status` advised to remove it.
    let mut add = cluster(&folder, &["add", "--json"]);
    let mut add = add.start().expect("the binary runs");
    wait_until("the next node's place", || {
        let members = status(&folder).members;
        members.iter().any(|member| member.node > NODES as u64)
    });
    assert!(!add.has_ended().expect("a child"), "it waits for the node");
}
