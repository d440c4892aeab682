//! Answers "is it us or the client?": lists what the metrics show to be wrong, and on which side.

use crate::api::{Finding, Side};
use crate::reading::Reading;
use lockstep_runtime::counters::CounterId as Id;
use lockstep_runtime::health::Health;

/// A 99th percentile above this, plus two round trips to a quorum, is reported under any acknowledgement policy.
const SLOW_NS: u64 = 100_000_000;
/// The longest supported distance. A longer round trip excuses no further latency.
const ROUND_TRIP_NS_MAX: u64 = 300_000_000;
/// The use of a capacity that is reported, in percent.
const CAPACITY_PERCENT: u128 = 90;
/// Every venue rejects a few invalid orders, so a reason is reported only from this percentage of the requests.
const REJECT_PERCENT: u128 = 5;
/// Reject reasons that a valid order can get.
const VENUE_REJECTS: [&str; 3] = ["destination_closed", "halted", "processing_error"];

/// A stage's position, the gauge of the work that waits for it, and the finding if it does not advance.
#[rustfmt::skip]
const STAGES: [(Id, Id, &str); 3] = [
    (Id::DurablePosition, Id::JournalBacklog, "Journal writes do not complete"),
    (Id::AppliedIndex, Id::QueueDepth, "Requests are waiting, and none is applied"),
    (Id::FeedIndex, Id::FeedLag, "This node's market data does not advance"),
];
/// Gauges that should be 0. `{}` stands for the value.
#[rustfmt::skip]
const GAUGES: [(Id, Side, &str); 9] = [
    (Id::TradingSuspended, Side::Venue, "Trading is suspended, so only cancels are accepted: `lockstep admin status` says why"),
    (Id::LedgerFault, Side::Venue, "The balances do not, or did not, add up to the supply: see `lockstep admin status`"),
    (Id::LedgerScanFailed, Side::Venue, "This node's scan of the ledger has failed: see its event log"),
    (Id::DiskCancelOnly, Side::Venue, "The disk is nearly full, so only cancels are accepted"),
    (Id::LeaderSlowLink, Side::Venue, "This leader is behind a slow link: run `lockstep cluster transfer`"),
    (Id::DiskLow, Side::Venue, "Disk space is low"),
    (Id::DamagedFiles, Side::Venue, "Damaged files: {}"),
    (Id::BypassRefused, Side::Venue, "Kernel bypass is configured, but unavailable"),
    (Id::SessionsSendBlocked, Side::Client, "Sessions that do not read their messages: {}"),
];
/// Counters that should not grow.
#[rustfmt::skip]
const COUNTERS: [(Id, Side, &str); 12] = [
    (Id::LeaderChanges, Side::Venue, "Leader changes"),
    (Id::JournalSlowWrites, Side::Venue, "Journal writes that took over 200 ms"),
    (Id::LogBufferFull, Side::Venue, "Times the log buffer was full"),
    (Id::IngressFull, Side::Venue, "Times the ingress ring was full"),
    (Id::EgressFull, Side::Venue, "Times the egress ring was full"),
    (Id::ConnectionsRefused, Side::Venue, "Connections refused for lack of slots"),
    (Id::SnapshotFailures, Side::Venue, "Failed snapshots"),
    (Id::FeedMismatches, Side::Venue, "Market data mismatches between nodes"),
    (Id::ConnectionsEvicted, Side::Client, "Unauthenticated connections evicted to free a slot"),
    (Id::LoginsRejected, Side::Client, "Rejected logins"),
    (Id::Violations, Side::Client, "Protocol violations"),
    (Id::ConnectionsThrottled, Side::Client, "Times a client exceeded its rate of requests or executions"),
];

/// `earlier` is a reading of the same run, up to a minute old. `recent` is one from a few seconds ago, if there is one.
pub(crate) fn findings(now: &Reading, earlier: &Reading, recent: Option<&Reading>) -> Vec<Finding> {
    let mut found = Vec::new();
    let mut add = |side, text| found.push(Finding { side, text });
    if let Some(text) = unavailability(now) {
        add(Side::Venue, text);
        return found;
    }
    for (position, backlog, text) in STAGES {
        let has_backlog = |reading: &Reading| reading.value(backlog) > Some(0);
        if recent.is_some_and(|it| has_backlog(it) && it.value(position) == now.value(position)) && has_backlog(now) {
            add(Side::Venue, text.to_owned());
        }
    }
    conditions(now, recent, |text| add(Side::Venue, text));
    for (id, side, text) in GAUGES {
        if let Some(value @ 1..) = now.value(id) {
            add(side, text.replace("{}", &value.to_string()));
        }
    }
    events(now, earlier, add);
    found.sort_by_key(|finding| finding.side);
    found
}

fn unavailability(now: &Reading) -> Option<String> {
    match (&now.error, now.health) {
        (Some(error), _) => Some(format!("The monitor cannot read the metrics file {error}")),
        (_, Health::Dead) => Some("The node is not running".to_owned()),
        (_, Health::Frozen { heartbeat_age }) => {
            Some(format!("The node has been frozen for {} s", heartbeat_age.as_secs()))
        }
        (_, health) => (!health.is_ready()).then(|| format!("The node is not ready: {}", words(health.name()))),
    }
}

/// The venue's problems that follow from several gauges.
fn conditions(now: &Reading, recent: Option<&Reading>, mut add: impl FnMut(String)) {
    let is = |id, value| now.value(id) == Some(value);
    // The node samples `serving` once a second, so it lags behind the role after a restart or failover.
    let leads_without_serving =
        |it: &Reading| it.health.is_ready() && it.role() == Some("leader") && it.value(Id::Serving) == Some(0);
    if is(Id::GatewayHasLeader, 0) {
        add("This gateway has no leader: no node that accepts its key serves clients".to_owned());
    } else if is(Id::HasLeader, 0) {
        add("This node has no leader: the quorum is lost or unreachable".to_owned());
    } else if leads_without_serving(now)
        && recent.is_some_and(|it| leads_without_serving(it) && it.value(Id::Term) == now.value(Id::Term))
    {
        add("This node leads, but serves no clients".to_owned());
    }
    for reason in now.labels_set(Id::Unhealthy) {
        add(format!("This node fails the health check: {}", words(reason)));
    }
    for obstructed in now.series(Id::InstrumentsObstructed).iter().filter(|it| it.value != 0) {
        add(format!("Instruments that do not trade freely, {}: {}", words(&obstructed.label_value), obstructed.value));
    }
    if let Some((healthy, voters)) = now.value(Id::VotersHealthy).zip(now.value(Id::Voters))
        && healthy < voters
    {
        add(format!("Healthy voters: {healthy} of {voters}"));
    }
    if now.role() == Some("leader") && is(Id::StandbysReady, 0) {
        add("No standby could take over".to_owned());
    }
    // An unhealthy standby has its own finding.
    if now.role() == Some("standby") && is(Id::StandbysReady, 0) && now.labels_set(Id::Unhealthy).next().is_none() {
        add("This standby is not ready, for example because its information is stale: see `lockstep cluster status`"
            .to_owned());
    }
    if is(Id::FeedEnabled, 1) && is(Id::FeedLive, 0) {
        add("This node's market data is not live".to_owned());
    }
    for used in now.series(Id::CapacityUsed).iter().filter(|it| it.value != 0) {
        let mut limits = now.series(Id::CapacityLimit).iter();
        if let Some(limit) = limits.find(|it| it.label_value == used.label_value)
            && is_percent_of(used.value, CAPACITY_PERCENT, limit.value)
        {
            add(format!("Capacity {}: {} of {} in use", used.label_value, used.value, limit.value));
        }
    }
}

/// What has happened since `earlier`.
fn events(now: &Reading, earlier: &Reading, mut add: impl FnMut(Side, String)) {
    let total = now.latency_since(earlier, "total");
    let p99 = total.and_then(|it| it.quantile_ns(0.99));
    let round_trip_ns = now.value(Id::QuorumRoundTrip).unwrap_or(0).min(ROUND_TRIP_NS_MAX);
    if let Some(ns) = p99.filter(|ns| *ns > SLOW_NS + 2 * round_trip_ns) {
        add(Side::Venue, format!("The 99th percentile of latency was {} ms in the last minute", ns / 1_000_000));
    }
    let mut count = |side, what: &str, count: u64| {
        if count != 0 {
            add(side, format!("{what} in the last minute: {count}"));
        }
    };
    for (id, side, what) in COUNTERS {
        let (side, what) = match id {
            Id::LoginsRejected if now.value(Id::DayOpen) == Some(0) => {
                (Side::Venue, "No trading day is open. Rejected logins")
            }
            // A follower that catches up fills the ring, and delays no client.
            Id::EgressFull if now.role() != Some("leader") => continue,
            _ => (side, what),
        };
        let planned = u64::from(id == Id::LeaderChanges && now.is_transferred());
        count(side, what, now.increase(earlier, id).saturating_sub(planned));
    }
    let requests = now.increase(earlier, Id::MessagesIn);
    for (reason, rejects) in now.increases(earlier, Id::OrdersRejected) {
        let what = format!("Rejects ({})", words(reason));
        if VENUE_REJECTS.contains(&reason) {
            count(Side::Venue, &what, rejects);
        } else if is_percent_of(rejects, REJECT_PERCENT, requests) {
            count(Side::Client, &what, rejects);
        }
    }
    for (reason, sessions) in now.increases(earlier, Id::Disconnects) {
        if ["timeout", "too_slow"].contains(&reason) {
            count(Side::Client, &format!("Sessions disconnected ({})", words(reason)), sessions);
        }
    }
}

/// Whether `part` is at least `percent` of `whole`.
fn is_percent_of(part: u64, percent: u128, whole: u64) -> bool {
    u128::from(part) * 100 >= u128::from(whole) * percent
}

fn words(label: &str) -> String {
    label.replace('_', " ")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::reading::tests::TestNode;
    use lockstep_runtime::counters::histogram;

    #[test]
    fn only_recent_events_count_and_the_venue_comes_first() {
        let node = TestNode::new();
        let counters = &node.counters;
        counters.counter(Id::Violations).add(7);
        let earlier = node.read();
        assert_eq!(findings(&earlier, &earlier, None), []);
        counters.labelled(Id::OrdersRejected, "invalid_price").add(2);
        counters.labelled(Id::OrdersRejected, "invalid_side").add(1);
        counters.counter(Id::MessagesIn).add(40);
        counters.labelled(Id::Disconnects, "logged_out").add(1);
        counters.labelled(Id::Disconnects, "too_slow").add(1);
        VENUE_REJECTS.iter().for_each(|it| drop(counters.labelled(Id::OrdersRejected, it)));
        counters.labelled(Id::OrdersRejected, "halted").add(1);
        counters.labelled(Id::CapacityUsed, "open_orders").set(9);
        counters.labelled(Id::CapacityLimit, "open_orders").set(10);
        let found = findings(&node.read(), &earlier, None);
        let found: Vec<_> = found.iter().map(|it| (it.side, it.text.as_str())).collect();
        let expected = [
            (Side::Venue, "Capacity open_orders: 9 of 10 in use"),
            (Side::Venue, "Rejects (halted) in the last minute: 1"),
            (Side::Client, "Rejects (invalid price) in the last minute: 2"),
            (Side::Client, "Sessions disconnected (too slow) in the last minute: 1"),
        ];
        assert_eq!(found, expected);
    }

    #[test]
    fn leader_that_does_not_serve_is_reported_only_if_that_persists() {
        let node = TestNode::new();
        node.counters.counter(Id::Serving).set(0);
        let before = node.read();
        node.counters.labelled(Id::Role, "leader").set(1);
        let now = node.read();
        let is_reported = |recent| {
            let found = findings(&now, &now, recent);
            found.iter().any(|it| it.text.contains("serves no clients"))
        };
        assert!(!is_reported(None) && !is_reported(Some(&before)));
        assert!(is_reported(Some(&now)));
    }

    /// Regression: after a mistaken close, the verdict blamed the clients that tried to log in.
    #[test]
    fn rejected_logins_of_a_closed_day_are_the_venues() {
        let node = TestNode::new();
        let logins = node.counters.counter(Id::LoginsRejected);
        let earlier = node.read();
        logins.add(3);
        for (is_open, side) in [(0, Side::Venue), (1, Side::Client)] {
            node.counters.counter(Id::DayOpen).set(is_open);
            let found = findings(&node.read(), &earlier, None);
            assert_eq!(Vec::from_iter(found.iter().map(|it| it.side)), [side]);
        }
    }

    #[test]
    fn leadership_transfer_is_no_finding() {
        let node = TestNode::new();
        let earlier = node.read();
        node.counters.counter(Id::TransferTerm).set(2);
        for (term, expected) in [(2, None), (3, Some("Leader changes in the last minute: 2"))] {
            node.counters.counter(Id::Term).set(term);
            node.counters.counter(Id::LeaderChanges).add(1);
            let found = findings(&node.read(), &earlier, None);
            assert_eq!(found.first().map(|it| it.text.as_str()), expected);
        }
    }

    #[test]
    fn refusals_are_the_venues_and_evictions_the_clients() {
        let node = TestNode::new();
        let counters = [Id::ConnectionsRefused, Id::ConnectionsEvicted].map(|id| node.counters.counter(id));
        let earlier = node.read();
        for counter in counters {
            counter.add(1);
        }
        let found = findings(&node.read(), &earlier, None);
        assert!(found.iter().map(|it| it.side).eq([Side::Venue, Side::Client]));
    }

    #[test]
    fn latency_allows_for_the_round_trip_to_a_quorum() {
        const MS: u64 = 1_000_000;
        for (round_trip_ns, latency_ns, count) in [
            (None, 50 * MS, 0),
            (None, 310 * MS, 1),
            (Some(MS), 310 * MS, 1),
            (Some(300 * MS), 310 * MS, 0),
            (Some(2_000 * MS), 2_000 * MS, 1),
        ] {
            let node = TestNode::new();
            node.counters.counter(Id::QuorumRoundTrip).set_optional(round_trip_ns);
            let total = node.counters.histogram("total");
            let earlier = node.read();
            histogram::record(total.cells(), latency_ns, 100);
            assert_eq!(findings(&node.read(), &earlier, None).len(), count, "{round_trip_ns:?} {latency_ns}");
        }
    }

    #[test]
    fn reports_a_slow_link_and_a_stale_standby() {
        for (role, id, bad_value, text) in
            [("leader", Id::LeaderSlowLink, 1, "slow link"), ("standby", Id::StandbysReady, 0, "stale")]
        {
            let node = TestNode::new();
            node.counters.labelled(Id::Role, role).set(1);
            for value in [None, Some(0), Some(1)] {
                node.counters.counter(id).set_optional(value);
                let now = node.read();
                let is_reported = findings(&now, &now, None).iter().any(|it| it.text.contains(text));
                assert_eq!(is_reported, value == Some(bad_value), "{role} {value:?}");
            }
        }
    }
}
