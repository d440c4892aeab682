//! Drop copy on real nodes, and the walk-through of docs/how-to/drop-copy.md.

use crate::cluster::Cluster;
use crate::support::admin::good;
use crate::support::calendar::{continuous, roll};
use crate::support::cluster::{add_standby, await_leader, kill_leader, leader, leader_client, start_cluster};
use crate::support::fixture::{Fixture, plan};
use crate::support::guides::{blocks, free_port, run_as_written};
use crate::support::raw::{Packet, Raw, login_packet, order};
use crate::support::wait::wait_until;
use crate::venue::{VenueDir, VenueOptions};
use lockstep_config::{HashCost, hash_password};
use lockstep_record::Side;
use lockstep_venue_runner::child::WithDeadline;
use lockstep_venue_runner::process::VenueProcess;
use lockstep_wire::drop_copy::Message;
use lockstep_wire::soup::{Login, Password};
use std::process::Command;

const GUIDE: &str = include_str!("../../../../../docs/how-to/drop-copy.md");
const PASSWORD: &str = "s3cret";

#[test]
fn every_command_of_the_guide_works_as_written() {
    if Command::new("python3").arg("--version").output_in_time().is_err() {
        eprintln!("SKIP: the guide's client needs python3");
        return;
    }
    let directory = tempfile::tempdir().expect("temporary directory");
    let port = free_port();
    let ([client], [output]) = (&blocks(GUIDE, "python")[..], &blocks(GUIDE, "text")[..]) else {
        panic!("one client and one output are expected");
    };
    std::fs::write(directory.path().join("drop_copy.py"), client.replace("9200", &port)).expect("write");
    let commands = blocks(GUIDE, "sh").concat().replace("9200", &port);
    let printed = run_as_written(&[&commands], directory.path(), &free_port());
    assert!(printed.contains(output), "no\n{output}in\n{printed}");
}

/// Defines or changes a drop copy user.
fn define(directory: &VenueDir, [user, firm, scope]: [&str; 3], password: &str) {
    let hash = hash_password(&Password::new(password).expect("a password"), HashCost::CHEAP);
    let hash = hash.expect("a hash");
    let line = format!("define session --user {user} --firm {firm} --drop-copy {scope} --password-argon2id {hash}");
    good(directory, &line.split(' ').collect::<Vec<_>>());
}

/// Logs in to a node's drop copy port. Retries while the node is not live.
fn log_in(cluster: &Cluster, at: usize, login: &Login) -> Result<Raw, Vec<Packet>> {
    let process = cluster.nodes[at].process.as_ref().expect("a process");
    log_in_at(process, login)
}

fn log_in_at(process: &VenueProcess, login: &Login) -> Result<Raw, Vec<Packet>> {
    let mut result = Err(Vec::new());
    wait_until("a live node", || {
        let mut client = Raw::connect(process.drop_copy().expect("an address"));
        client.send(&login_packet(login));
        result = match client.next_packet() {
            Packet::Accepted(_) => Ok(client),
            first => Err([vec![first], client.receive_until_closed()].concat()),
        };
        !matches!(&result, Err(packets) if packets.contains(&Packet::Rejected(b'S')))
    });
    result
}

fn subscribe(cluster: &Cluster, at: usize, user: &str, number: u64) -> Raw {
    let login = Login::new(user, PASSWORD, number).expect("a login");
    log_in(cluster, at, &login).expect("an accepted login")
}

fn receive(client: &mut Raw, count: usize) -> Vec<(u64, Vec<u8>)> {
    (0..count).map(|_| client.receive()).collect()
}

/// Each message as its number and `s`, or as its number, event and firm.
fn outline(messages: &[(u64, Vec<u8>)]) -> String {
    let word = |(number, bytes): &(u64, Vec<u8>)| match Message::parse(bytes).expect("a message") {
        Message::Report(it) => format!("{number}{}:{}", char::from(it.event()), it.firm().escape_ascii()),
        Message::SystemEvent(_) => format!("{number}s"),
        other => panic!("unexpected {other:?}"),
    };
    messages.iter().map(word).collect::<Vec<_>>().join(" ")
}

/// Session 1 of DEMO buys from session 2 of BETA.
fn trade(cluster: &Cluster, user_ref: u32) {
    for (session, side, awaited) in [(1, Side::Buy, b'A'), (2, Side::Sell, b'E')] {
        let mut client = leader_client(cluster, session, 0);
        client.message(&order(user_ref, side, 10_000));
        client.receive_for(awaited, user_ref);
    }
}

#[test]
fn stream_resumes_by_number_on_any_node_and_only_for_its_user() {
    let temporary = tempfile::tempdir().expect("temporary directory");
    let plan =
        continuous(VenueOptions { sessions: 1, feed: Some("drop_copy_listen = \"127.0.0.1:0\"".to_owned()), ..plan() });
    let mut cluster = start_cluster(temporary.path(), &plan);
    let directory = leader(&cluster).directory.clone();
    good(&directory, &["define", "firm", "--code", "BETA"]);
    let hash = hash_password(&Password::new(&directory.password).expect("a password"), HashCost::CHEAP);
    let hash = hash.expect("a hash");
    good(&directory, &["define", "session", "--user", "T2", "--firm", "BETA", "--password-argon2id", &hash]);
    define(&directory, ["DEMODC", "DEMO", "firms"], PASSWORD);
    define(&directory, ["RISK", "DEMO", "venue"], PASSWORD);
    let standby = add_standby(&mut cluster, 4);

    trade(&cluster, 1);
    let mut seen = receive(&mut subscribe(&cluster, await_leader(&cluster), "DEMODC", 1), 3);
    let mut risk = subscribe(&cluster, standby, "RISK", 1);
    assert_eq!(outline(&receive(&mut risk, 5)), "1s 2A:DEMO 3A:BETA 4E:DEMO 5E:BETA");
    let wrong = Login::new("DEMODC", "wrong", 1).expect("a login");
    for login in [wrong, directory.login(1, 1).expect("a login")] {
        assert_eq!(log_in(&cluster, standby, &login).err(), Some(vec![Packet::Rejected(b'A')]));
    }
    let mut order_entry = Raw::connect(leader(&cluster).clients);
    order_entry.send(&login_packet(&Login::new("DEMODC", PASSWORD, 1).expect("a login")));
    assert_eq!(order_entry.receive_until_closed(), [Packet::Rejected(b'A')]);

    let first = kill_leader(&mut cluster);
    roll(&leader(&cluster).directory);
    trade(&cluster, 2);
    seen.extend(receive(&mut subscribe(&cluster, standby, "DEMODC", 4), 3));
    assert_eq!(outline(&seen), "1s 2A:DEMO 3E:DEMO 4s 5A:DEMO 6E:DEMO");

    cluster.start(first).expect("a node listens");
    let mut restarted = subscribe(&cluster, first, "DEMODC", 1);
    assert_eq!(receive(&mut restarted, 6), seen);

    let mut risk = subscribe(&cluster, standby, "RISK", 0);
    let directory = leader(&cluster).directory.clone();
    define(&directory, ["DEMODC", "DEMO", "firms"], "changed");
    good(&directory, &["define", "session", "--user", "RISK", "--drop-copy", "off"]);
    for (client, at, user) in [(&mut restarted, first, "DEMODC"), (&mut risk, standby, "RISK")] {
        assert!(!client.receive_until_closed().contains(&Packet::EndOfSession));
        let login = Login::new(user, PASSWORD, 1).expect("a login");
        assert_eq!(log_in(&cluster, at, &login).err(), Some(vec![Packet::Rejected(b'A')]));
    }
}

#[test]
fn guesses_on_the_drop_copy_port_do_not_limit_order_entry() {
    let mut plan = plan();
    plan.feed = Some("drop_copy_listen = \"127.0.0.1:0\"".to_owned());
    plan.more += "\n[logins]\naddress_failures_max = 2\nuser_failures_max = 2\nfailure_period = \"600s\"\n";
    let (fixture, venue) = Fixture::serving(plan);
    let directory = &fixture.directory;
    define(directory, ["DEMODC", "DEMO", "firms"], PASSWORD);
    venue.wait_feed_live(&directory.counters()).expect("a live feed");
    let guess = Login::new(&VenueDir::user(1), "wrong", 1).expect("a login");
    let correct = Login::new("DEMODC", PASSWORD, 1).expect("a login");
    // The rejection of the correct password shows that this address has reached its limit.
    for login in [&guess, &guess, &correct] {
        assert_eq!(log_in_at(&venue, login).err(), Some(vec![Packet::Rejected(b'A')]));
    }
    Raw::logged_in(venue.address, directory, 1, 0);
}
