//! The first start of nodes with the files that `lockstep init` and `lockstep join` write.

use crate::support::harness::Cluster;
use crate::support::site::{STANDBY, Venue};
use lockstep_runtime::counters::CounterId;
use std::time::Duration;

#[test]
fn a_configured_standby_needs_no_command_and_may_start_late() {
    for is_late in [false, true] {
        let mut cluster = Cluster::of(&[1, 2, 3, 4], |config| config.cluster.standbys = vec![4]);
        if is_late {
            cluster.nodes[STANDBY].running = None;
        }
        let clients = cluster.log_in(Default::default());
        let mut venue = Venue { cluster, clients, trades: 0 };
        venue.trade();
        if is_late {
            venue.cluster.nodes[STANDBY].start();
        }
        let leader = venue.cluster.await_leader();
        venue.cluster.run("a ready standby", |cluster| cluster.nodes[leader].counter(CounterId::StandbysReady) == 1);
        venue.cluster.await_convergence();
        let members = venue.cluster.view(leader).members;
        let roles = members.iter().map(|member| (member.voter, member.standby));
        assert!(roles.eq([(true, false), (true, false), (true, false), (false, true)]));

        venue.lose_site();
        venue.promote("the power of site A is off").unwrap();
        venue.await_standby();
        venue.log_in_at(STANDBY);
        venue.trade();
    }
}

/// New nodes may list each other. If they reach no member, they must not start an empty venue.
#[test]
fn joining_nodes_do_not_bootstrap_a_cluster() {
    let ids = "12".repeat(32).parse().unwrap();
    let mut cluster = Cluster::with(|config| config.cluster.join = Some(ids));
    cluster.run_for(Duration::from_secs(5));
    let view = cluster.view(0);
    assert!(view.members.iter().all(|member| member.connected));
    assert_eq!(view.leader, None);
}
