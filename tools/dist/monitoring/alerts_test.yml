# Unit tests of alerts.yml: promtool test rules alerts_test.yml alerts_day_test.yml
#
# In the test of an alert, the clusters named `bad…` must raise it. Every other cluster is a near miss, and must not.
# Samples are 15 s apart: `1x8 0x40` is 1 for two minutes, then 0 for ten.
rule_files: [alerts.yml]
evaluation_interval: 15s

tests:
  - name: LockstepNotServing
    interval: 15s
    input_series:
      - { series: 'up{cluster="bad-dead",instance="bad-dead-1",job="lockstep"}', values: 1x20 }
      - { series: 'up{cluster="bad-host",instance="bad-host-1",job="lockstep"}', values: 1x4 0x15 }
      - { series: 'up{cluster="bad-stalled",instance="bad-stalled-1",job="lockstep"}', values: 1x20 }
      - { series: 'lockstep_serving{cluster="bad-stalled",instance="bad-stalled-1",job="lockstep"}', values: 1x20 }
      - { series: 'lockstep_ready{cluster="bad-stalled",instance="bad-stalled-1",job="lockstep"}', values: 1x4 0x15 }
      # The leader holds at a poison record, and the monitor of another node is down.
      - { series: 'up{cluster="bad-held",instance="bad-held-1",job="lockstep"}', values: 1x20 }
      - { series: 'lockstep_role{cluster="bad-held",instance="bad-held-1",job="lockstep",role="leader"}', values: 1x20 }
      - { series: 'lockstep_serving{cluster="bad-held",instance="bad-held-1",job="lockstep"}', values: 0x20 }
      - { series: 'up{cluster="bad-held",instance="bad-held-2",job="lockstep"}', values: 1x20 }
      - { series: 'lockstep_role{cluster="bad-held",instance="bad-held-2",job="lockstep",role="follower"}', values: 1x20 }
      - { series: 'lockstep_has_leader{cluster="bad-held",instance="bad-held-2",job="lockstep"}', values: 1x20 }
      - { series: 'up{cluster="bad-held",instance="bad-held-3",job="lockstep"}', values: 0x20 }
      # Only the standby is left, and it still names a leader.
      - { series: 'up{cluster="bad-site",instance="bad-site-1",job="lockstep"}', values: 0x20 }
      - { series: 'up{cluster="bad-site",instance="bad-site-4",job="lockstep"}', values: 1x20 }
      - { series: 'lockstep_role{cluster="bad-site",instance="bad-site-4",job="lockstep",role="standby"}', values: 1x20 }
      - { series: 'lockstep_role{cluster="bad-site",instance="bad-site-4",job="lockstep",role="follower"}', values: 0x20 }
      - { series: 'lockstep_has_leader{cluster="bad-site",instance="bad-site-4",job="lockstep"}', values: 1x20 }
      - { series: 'up{cluster="bad-quorum",instance="bad-quorum-1",job="lockstep"}', values: 0x20 }
      - { series: 'up{cluster="bad-quorum",instance="bad-quorum-2",job="lockstep"}', values: 1x20 }
      - { series: 'lockstep_role{cluster="bad-quorum",instance="bad-quorum-2",job="lockstep",role="follower"}', values: 1x20 }
      - { series: 'lockstep_has_leader{cluster="bad-quorum",instance="bad-quorum-2",job="lockstep"}', values: 0x20 }
      # The only node that is left is stalled, so its gauges are old.
      - { series: 'up{cluster="bad-old",instance="bad-old-1",job="lockstep"}', values: 0x20 }
      - { series: 'up{cluster="bad-old",instance="bad-old-2",job="lockstep"}', values: 1x20 }
      - { series: 'lockstep_role{cluster="bad-old",instance="bad-old-2",job="lockstep",role="follower"}', values: 1x20 }
      - { series: 'lockstep_has_leader{cluster="bad-old",instance="bad-old-2",job="lockstep"}', values: 1x20 }
      - { series: 'lockstep_ready{cluster="bad-old",instance="bad-old-2",job="lockstep"}', values: 0x20 }
      - { series: 'lockstep_ready{cluster="leader-monitor",instance="leader-monitor-2",job="lockstep"}', values: 1x20 }
      - { series: 'up{cluster="leader-monitor",instance="leader-monitor-1",job="lockstep"}', values: 0x20 }
      - { series: 'up{cluster="leader-monitor",instance="leader-monitor-2",job="lockstep"}', values: 1x20 }
      - { series: 'lockstep_role{cluster="leader-monitor",instance="leader-monitor-2",job="lockstep",role="follower"}', values: 1x20 }
      - { series: 'lockstep_has_leader{cluster="leader-monitor",instance="leader-monitor-2",job="lockstep"}', values: 1x20 }
      - { series: 'up{cluster="quick-restart",instance="quick-restart-1",job="lockstep"}', values: 1x20 }
      - { series: 'lockstep_serving{cluster="quick-restart",instance="quick-restart-1",job="lockstep"}', values: 1x4 0 0 1x13 }
      - { series: 'lockstep_ready{cluster="quick-restart",instance="quick-restart-1",job="lockstep"}', values: 1x4 0 0 1x13 }
    promql_expr_test:
      - expr: group by (cluster) (max_over_time(ALERTS{alertname="LockstepNotServing",alertstate="firing"}[1h]))
        eval_time: 5m
        exp_samples:
          - { labels: '{cluster="bad-dead"}', value: 1 }
          - { labels: '{cluster="bad-host"}', value: 1 }
          - { labels: '{cluster="bad-stalled"}', value: 1 }
          - { labels: '{cluster="bad-held"}', value: 1 }
          - { labels: '{cluster="bad-site"}', value: 1 }
          - { labels: '{cluster="bad-old"}', value: 1 }
          - { labels: '{cluster="bad-quorum"}', value: 1 }

  - name: LockstepOrdersStalled
    interval: 15s
    input_series:
      - { series: 'lockstep_serving{cluster="bad-commit",instance="bad-commit-1",job="lockstep"}', values: 1x20 }
      - { series: 'lockstep_queue_depth_bytes{cluster="bad-commit",instance="bad-commit-1",job="lockstep",queue="log_buffer"}', values: 500x20 }
      - { series: 'lockstep_applied_index{cluster="bad-commit",instance="bad-commit-1",job="lockstep"}', values: 7x20 }
      - { series: 'lockstep_serving{cluster="bad-engine",instance="bad-engine-1",job="lockstep"}', values: 1x20 }
      - { series: 'lockstep_commit_index{cluster="bad-engine",instance="bad-engine-1",job="lockstep"}', values: 9x20 }
      - { series: 'lockstep_applied_index{cluster="bad-engine",instance="bad-engine-1",job="lockstep"}', values: 7x20 }
      - { series: 'lockstep_serving{cluster="busy",instance="busy-1",job="lockstep"}', values: 1x20 }
      - { series: 'lockstep_queue_depth_bytes{cluster="busy",instance="busy-1",job="lockstep",queue="log_buffer"}', values: 500x20 }
      - { series: 'lockstep_applied_index{cluster="busy",instance="busy-1",job="lockstep"}', values: 0+100x20 }
      # One scrape finds an order in flight.
      - { series: 'lockstep_serving{cluster="idle",instance="idle-1",job="lockstep"}', values: 1x20 }
      - { series: 'lockstep_queue_depth_bytes{cluster="idle",instance="idle-1",job="lockstep",queue="ingress"}', values: 0x9 64 0x9 }
      - { series: 'lockstep_commit_index{cluster="idle",instance="idle-1",job="lockstep"}', values: 7x10 8x9 }
      - { series: 'lockstep_applied_index{cluster="idle",instance="idle-1",job="lockstep"}', values: 7x10 8x9 }
      - { series: 'lockstep_serving{cluster="follower",instance="follower-1",job="lockstep"}', values: 0x20 }
      - { series: 'lockstep_queue_depth_bytes{cluster="follower",instance="follower-1",job="lockstep",queue="log_buffer"}', values: 500x20 }
      - { series: 'lockstep_applied_index{cluster="follower",instance="follower-1",job="lockstep"}', values: 7x20 }
    promql_expr_test:
      - expr: group by (cluster) (max_over_time(ALERTS{alertname="LockstepOrdersStalled",alertstate="firing"}[1h]))
        eval_time: 5m
        exp_samples:
          - { labels: '{cluster="bad-commit"}', value: 1 }
          - { labels: '{cluster="bad-engine"}', value: 1 }

  - name: LockstepCancelOnly
    interval: 15s
    input_series:
      - { series: 'lockstep_disk_cancel_only{cluster="bad",instance="bad-1",job="lockstep"}', values: 1x20 }
      - { series: 'lockstep_serving{cluster="bad",instance="bad-1",job="lockstep"}', values: 1x20 }
      - { series: 'lockstep_disk_cancel_only{cluster="transferred",instance="transferred-1",job="lockstep"}', values: 1x20 }
      - { series: 'lockstep_serving{cluster="transferred",instance="transferred-1",job="lockstep"}', values: 1 0x19 }
    promql_expr_test:
      - expr: group by (cluster) (max_over_time(ALERTS{alertname="LockstepCancelOnly",alertstate="firing"}[1h]))
        eval_time: 5m
        exp_samples:
          - { labels: '{cluster="bad"}', value: 1 }

  - name: LockstepTradingSuspended
    interval: 15s
    input_series:
      - { series: 'lockstep_trading_suspended{cluster="bad",instance="bad-1",job="lockstep"}', values: 1x20 }
      - { series: 'lockstep_serving{cluster="bad",instance="bad-1",job="lockstep"}', values: 1x20 }
      - { series: 'lockstep_trading_suspended{cluster="enabled",instance="enabled-1",job="lockstep"}', values: 1 0x19 }
      - { series: 'lockstep_serving{cluster="enabled",instance="enabled-1",job="lockstep"}', values: 1x20 }
      - { series: 'lockstep_trading_suspended{cluster="ledger",instance="ledger-1",job="lockstep"}', values: 1x20 }
      - { series: 'lockstep_serving{cluster="ledger",instance="ledger-1",job="lockstep"}', values: 1x20 }
      - { series: 'lockstep_ledger_fault{cluster="ledger",instance="ledger-1",job="lockstep"}', values: 1x20 }
    promql_expr_test:
      - expr: group by (cluster) (max_over_time(ALERTS{alertname="LockstepTradingSuspended",alertstate="firing"}[1h]))
        eval_time: 5m
        exp_samples:
          - { labels: '{cluster="bad"}', value: 1 }

  - name: LockstepLedgerFault
    interval: 15s
    input_series:
      - { series: 'lockstep_ledger_fault{cluster="bad",instance="bad-1",job="lockstep"}', values: 0x4 1 }
      - { series: 'lockstep_ledger_fault{cluster="scan",instance="scan-1",job="lockstep"}', values: 0x5 }
      - { series: 'lockstep_ledger_scan_failed{cluster="scan",instance="scan-1",job="lockstep"}', values: 0x4 1 }
      - { series: 'lockstep_ledger_fault{cluster="good",instance="good-1",job="lockstep"}', values: 0x5 }
      - { series: 'lockstep_ledger_scan_failed{cluster="good",instance="good-1",job="lockstep"}', values: 0x5 }
    promql_expr_test:
      - expr: group by (cluster) (max_over_time(ALERTS{alertname="LockstepLedgerFault",alertstate="firing"}[1h]))
        eval_time: 2m
        exp_samples:
          - { labels: '{cluster="bad"}', value: 1 }
          - { labels: '{cluster="scan"}', value: 1 }

  - name: LockstepInstrumentHalted
    interval: 15s
    input_series:
      - { series: 'lockstep_instruments_obstructed{cause="halted",cluster="bad",instance="bad-1",job="lockstep"}', values: 1x80 }
      - { series: 'lockstep_serving{cluster="bad",instance="bad-1",job="lockstep"}', values: 1x80 }
      - { series: 'lockstep_day_open{cluster="bad",instance="bad-1",job="lockstep"}', values: 1x80 }
      - { series: 'lockstep_trading_suspended{cluster="bad",instance="bad-1",job="lockstep"}', values: 0x80 }
      - { series: 'lockstep_instruments_obstructed{cause="halted",cluster="brief",instance="brief-1",job="lockstep"}', values: 1x20 0x60 }
      - { series: 'lockstep_serving{cluster="brief",instance="brief-1",job="lockstep"}', values: 1x80 }
      - { series: 'lockstep_day_open{cluster="brief",instance="brief-1",job="lockstep"}', values: 1x80 }
      - { series: 'lockstep_trading_suspended{cluster="brief",instance="brief-1",job="lockstep"}', values: 0x80 }
      - { series: 'lockstep_instruments_obstructed{cause="halted",cluster="suspended",instance="suspended-1",job="lockstep"}', values: 1x80 }
      - { series: 'lockstep_serving{cluster="suspended",instance="suspended-1",job="lockstep"}', values: 1x80 }
      - { series: 'lockstep_day_open{cluster="suspended",instance="suspended-1",job="lockstep"}', values: 1x80 }
      - { series: 'lockstep_trading_suspended{cluster="suspended",instance="suspended-1",job="lockstep"}', values: 1x80 }
    promql_expr_test:
      - expr: group by (cluster) (max_over_time(ALERTS{alertname="LockstepInstrumentHalted",alertstate="firing"}[1h]))
        eval_time: 20m
        exp_samples:
          - { labels: '{cluster="bad"}', value: 1 }

  - name: LockstepAuctionTooLong
    interval: 15s
    input_series:
      - { series: 'lockstep_unscheduled_auction_age_seconds{cluster="bad",instance="bad-1",job="lockstep"}', values: 0+15x80 }
      - { series: 'lockstep_serving{cluster="bad",instance="bad-1",job="lockstep"}', values: 1x80 }
      - { series: 'lockstep_unscheduled_auction_age_seconds{cluster="brief",instance="brief-1",job="lockstep"}', values: 0+15x20 0+15x20 0x38 }
      - { series: 'lockstep_serving{cluster="brief",instance="brief-1",job="lockstep"}', values: 1x80 }
    promql_expr_test:
      - expr: group by (cluster) (max_over_time(ALERTS{alertname="LockstepAuctionTooLong",alertstate="firing"}[1h]))
        eval_time: 20m
        exp_samples:
          - { labels: '{cluster="bad"}', value: 1 }

  - name: LockstepDriftLimit
    interval: 15s
    input_series:
      - { series: 'lockstep_instruments_obstructed{cause="drift_limit",cluster="bad",instance="bad-1",job="lockstep"}', values: 1x80 }
      - { series: 'lockstep_serving{cluster="bad",instance="bad-1",job="lockstep"}', values: 1x80 }
      - { series: 'lockstep_instruments_obstructed{cause="band_edge",cluster="edge",instance="edge-1",job="lockstep"}', values: 1x80 }
      - { series: 'lockstep_drift_limits_reached_total{cluster="edge",instance="edge-1",job="lockstep"}', values: 3x80 }
      - { series: 'lockstep_serving{cluster="edge",instance="edge-1",job="lockstep"}', values: 1x80 }
      - { series: 'lockstep_instruments_obstructed{cause="halted_auction",cluster="bad-auction",instance="bad-auction-1",job="lockstep"}', values: 1x80 }
      - { series: 'lockstep_serving{cluster="bad-auction",instance="bad-auction-1",job="lockstep"}', values: 1x80 }
      - { series: 'lockstep_drift_limits_reached_total{cluster="bad-brief",instance="bad-brief-1",job="lockstep"}', values: 0x20 1x59 }
      - { series: 'lockstep_serving{cluster="bad-brief",instance="bad-brief-1",job="lockstep"}', values: 1x80 }
    promql_expr_test:
      - expr: group by (cluster) (max_over_time(ALERTS{alertname="LockstepDriftLimit",alertstate="firing"}[1h]))
        eval_time: 20m
        exp_samples:
          - { labels: '{cluster="bad"}', value: 1 }
          - { labels: '{cluster="bad-auction"}', value: 1 }
          - { labels: '{cluster="bad-brief"}', value: 1 }

  - name: LockstepPriceBandStuck
    interval: 15s
    input_series:
      - { series: 'lockstep_instruments_obstructed{cause="band_edge",cluster="bad",instance="bad-1",job="lockstep"}', values: 1x80 }
      - { series: 'lockstep_serving{cluster="bad",instance="bad-1",job="lockstep"}', values: 1x80 }
      - { series: 'lockstep_instruments_obstructed{cause="band_edge",cluster="moving",instance="moving-1",job="lockstep"}', values: 1x20 0x60 }
      - { series: 'lockstep_serving{cluster="moving",instance="moving-1",job="lockstep"}', values: 1x80 }
    promql_expr_test:
      - expr: group by (cluster) (max_over_time(ALERTS{alertname="LockstepPriceBandStuck",alertstate="firing"}[1h]))
        eval_time: 20m
        exp_samples:
          - { labels: '{cluster="bad"}', value: 1 }

  - name: LockstepQuorumAtRisk
    interval: 15s
    input_series:
      - { series: 'lockstep_voters_healthy{cluster="bad-three",instance="bad-three-1",job="lockstep"}', values: 2x80 }
      - { series: 'lockstep_cluster_voters{cluster="bad-three",instance="bad-three-1",job="lockstep"}', values: 3x80 }
      - { series: 'lockstep_cluster_quorum{cluster="bad-three",instance="bad-three-1",job="lockstep"}', values: 2x80 }
      - { series: 'lockstep_voters_healthy{cluster="bad-five",instance="bad-five-1",job="lockstep"}', values: 3x80 }
      - { series: 'lockstep_cluster_voters{cluster="bad-five",instance="bad-five-1",job="lockstep"}', values: 5x80 }
      - { series: 'lockstep_cluster_quorum{cluster="bad-five",instance="bad-five-1",job="lockstep"}', values: 3x80 }
      - { series: 'lockstep_voters_healthy{cluster="five",instance="five-1",job="lockstep"}', values: 4x80 }
      - { series: 'lockstep_cluster_voters{cluster="five",instance="five-1",job="lockstep"}', values: 5x80 }
      - { series: 'lockstep_cluster_quorum{cluster="five",instance="five-1",job="lockstep"}', values: 3x80 }
      - { series: 'lockstep_voters_healthy{cluster="single",instance="single-1",job="lockstep"}', values: 1x80 }
      - { series: 'lockstep_cluster_voters{cluster="single",instance="single-1",job="lockstep"}', values: 1x80 }
      - { series: 'lockstep_cluster_quorum{cluster="single",instance="single-1",job="lockstep"}', values: 1x80 }
      - { series: 'lockstep_voters_healthy{cluster="two",instance="two-1",job="lockstep"}', values: 2x80 }
      - { series: 'lockstep_cluster_voters{cluster="two",instance="two-1",job="lockstep"}', values: 2x80 }
      - { series: 'lockstep_cluster_quorum{cluster="two",instance="two-1",job="lockstep"}', values: 2x80 }
      - { series: 'lockstep_voters_healthy{cluster="reboot",instance="reboot-1",job="lockstep"}', values: 2x56 3x23 }
      - { series: 'lockstep_cluster_voters{cluster="reboot",instance="reboot-1",job="lockstep"}', values: 3x80 }
      - { series: 'lockstep_cluster_quorum{cluster="reboot",instance="reboot-1",job="lockstep"}', values: 2x80 }
    promql_expr_test:
      - expr: group by (cluster) (max_over_time(ALERTS{alertname="LockstepQuorumAtRisk",alertstate="firing"}[1h]))
        eval_time: 20m
        exp_samples:
          - { labels: '{cluster="bad-three"}', value: 1 }
          - { labels: '{cluster="bad-five"}', value: 1 }

  - name: LockstepCapacityCritical
    interval: 15s
    input_series:
      - { series: 'lockstep_capacity_used{cluster="bad",instance="bad-1",job="lockstep",capacity="price_levels"}', values: 90x40 }
      - { series: 'lockstep_capacity_limit{cluster="bad",instance="bad-1",job="lockstep",capacity="price_levels"}', values: 100x40 }
      - { series: 'lockstep_capacity_used{cluster="high",instance="high-1",job="lockstep",capacity="open_orders"}', values: 89x40 }
      - { series: 'lockstep_capacity_limit{cluster="high",instance="high-1",job="lockstep",capacity="open_orders"}', values: 100x40 }
      - { series: 'lockstep_capacity_used{cluster="exactly-sized",instance="exactly-sized-1",job="lockstep",capacity="firms"}', values: 100x40 }
      - { series: 'lockstep_capacity_limit{cluster="exactly-sized",instance="exactly-sized-1",job="lockstep",capacity="firms"}', values: 100x40 }
      - { series: 'lockstep_capacity_used{cluster="unused",instance="unused-1",job="lockstep",capacity="positions"}', values: 0x40 }
      - { series: 'lockstep_capacity_limit{cluster="unused",instance="unused-1",job="lockstep",capacity="positions"}', values: 0x40 }
    promql_expr_test:
      - expr: group by (cluster, capacity) (max_over_time(ALERTS{alertname="LockstepCapacityCritical",alertstate="firing"}[1h]))
        eval_time: 10m
        exp_samples:
          - { labels: '{cluster="bad",capacity="price_levels"}', value: 1 }

  - name: LockstepFeedDown
    interval: 15s
    input_series:
      - { series: 'up{cluster="bad",instance="bad-1",job="lockstep"}', values: 1x20 }
      - { series: 'lockstep_serving{cluster="bad",instance="bad-1",job="lockstep"}', values: 1x20 }
      - { series: 'lockstep_feed_enabled{cluster="bad",instance="bad-1",job="lockstep"}', values: 1x20 }
      - { series: 'lockstep_feed_live{cluster="bad",instance="bad-1",job="lockstep"}', values: 0x20 }
      - { series: 'up{cluster="bad-hung",instance="bad-hung-1",job="lockstep"}', values: 1x20 }
      - { series: 'lockstep_serving{cluster="bad-hung",instance="bad-hung-1",job="lockstep"}', values: 1x20 }
      - { series: 'lockstep_feed_enabled{cluster="bad-hung",instance="bad-hung-1",job="lockstep"}', values: 1x20 }
      - { series: 'lockstep_feed_live{cluster="bad-hung",instance="bad-hung-1",job="lockstep"}', values: 1x20 }
      - { series: 'lockstep_feed_lag_batches{cluster="bad-hung",instance="bad-hung-1",job="lockstep"}', values: 3x20 }
      - { series: 'lockstep_feed_index{cluster="bad-hung",instance="bad-hung-1",job="lockstep"}', values: 7x20 }
      - { series: 'up{cluster="busy",instance="busy-1",job="lockstep"}', values: 1x20 }
      - { series: 'lockstep_serving{cluster="busy",instance="busy-1",job="lockstep"}', values: 1x20 }
      - { series: 'lockstep_feed_enabled{cluster="busy",instance="busy-1",job="lockstep"}', values: 1x20 }
      - { series: 'lockstep_feed_live{cluster="busy",instance="busy-1",job="lockstep"}', values: 1x20 }
      - { series: 'lockstep_feed_lag_batches{cluster="busy",instance="busy-1",job="lockstep"}', values: 3x20 }
      - { series: 'lockstep_feed_index{cluster="busy",instance="busy-1",job="lockstep"}', values: 0+100x20 }
      # The only publisher dies.
      - { series: 'lockstep_serving{cluster="bad-dead",instance="bad-dead-1",job="lockstep"}', values: 1x20 }
      - { series: 'up{cluster="bad-dead",instance="bad-dead-2",job="lockstep"}', values: 1x20 }
      - { series: 'lockstep_feed_enabled{cluster="bad-dead",instance="bad-dead-2",job="lockstep"}', values: 1x4 stale }
      - { series: 'lockstep_feed_live{cluster="bad-dead",instance="bad-dead-2",job="lockstep"}', values: 1x4 stale }
      - { series: 'up{cluster="redundant",instance="redundant-1",job="lockstep"}', values: 1x20 }
      - { series: 'lockstep_serving{cluster="redundant",instance="redundant-1",job="lockstep"}', values: 1x20 }
      - { series: 'lockstep_feed_enabled{cluster="redundant",instance="redundant-1",job="lockstep"}', values: 1x20 }
      - { series: 'lockstep_feed_live{cluster="redundant",instance="redundant-1",job="lockstep"}', values: 0x20 }
      - { series: 'lockstep_feed_live{cluster="redundant",instance="redundant-2",job="lockstep"}', values: 1x20 }
      - { series: 'up{cluster="turned-off",instance="turned-off-1",job="lockstep"}', values: 1x20 }
      - { series: 'lockstep_serving{cluster="turned-off",instance="turned-off-1",job="lockstep"}', values: 1x20 }
      - { series: 'lockstep_feed_enabled{cluster="turned-off",instance="turned-off-1",job="lockstep"}', values: 1 0x19 }
      - { series: 'lockstep_feed_live{cluster="turned-off",instance="turned-off-1",job="lockstep"}', values: 1 0x19 }
      # LockstepNotServing reports this.
      - { series: 'up{cluster="outage",instance="outage-1",job="lockstep"}', values: 1x20 }
      - { series: 'lockstep_serving{cluster="outage",instance="outage-1",job="lockstep"}', values: 0x20 }
      - { series: 'lockstep_feed_enabled{cluster="outage",instance="outage-1",job="lockstep"}', values: 1x20 }
      - { series: 'lockstep_feed_live{cluster="outage",instance="outage-1",job="lockstep"}', values: 0x20 }
    promql_expr_test:
      - expr: group by (cluster) (max_over_time(ALERTS{alertname="LockstepFeedDown",alertstate="firing"}[1h]))
        eval_time: 5m
        exp_samples:
          - { labels: '{cluster="bad"}', value: 1 }
          - { labels: '{cluster="bad-hung"}', value: 1 }
          - { labels: '{cluster="bad-dead"}', value: 1 }

  - name: LockstepFeedsDiffer
    interval: 15s
    input_series:
      - { series: 'lockstep_feed_checksum_mismatches_total{cluster="bad",instance="bad-1",job="lockstep"}', values: 0x9 1x10 }
      - { series: 'lockstep_feed_checksum_mismatches_total{cluster="restarted",instance="restarted-1",job="lockstep"}', values: 1x9 0x10 }
    promql_expr_test:
      - expr: group by (cluster) (max_over_time(ALERTS{alertname="LockstepFeedsDiffer",alertstate="firing"}[1h]))
        eval_time: 5m
        exp_samples:
          - { labels: '{cluster="bad"}', value: 1 }

  - name: LockstepNotScraped
    interval: 15s
    input_series:
      - { series: 'up{cluster="bad",instance="bad-1",job="lockstep"}', values: 1x4 stale }
      - { series: 'up{cluster="one-removed",instance="one-removed-1",job="lockstep"}', values: 1x4 stale }
      - { series: 'up{cluster="one-removed",instance="one-removed-2",job="lockstep"}', values: 1x60 }
    promql_expr_test:
      - expr: group by (cluster) (max_over_time(ALERTS{alertname="LockstepNotScraped",alertstate="firing"}[1h]))
        eval_time: 15m
        exp_samples:
          - { labels: '{cluster="bad"}', value: 1 }

  - name: LockstepNotScraped, if the job never existed
    interval: 15s
    promql_expr_test:
      - expr: group by (cluster) (max_over_time(ALERTS{alertname="LockstepNotScraped",alertstate="firing"}[1h]))
        eval_time: 6m
        exp_samples:
          - { labels: '{}', value: 1 }

  - name: LockstepNodeDown
    interval: 15s
    input_series:
      - { series: 'lockstep_up{cluster="bad",instance="bad-1",job="lockstep"}', values: 1x4 0x15 }
      - { series: 'lockstep_up{cluster="restart",instance="restart-1",job="lockstep"}', values: 1x4 0x5 1x9 }
    promql_expr_test:
      - expr: group by (cluster) (max_over_time(ALERTS{alertname="LockstepNodeDown",alertstate="firing"}[1h]))
        eval_time: 5m
        exp_samples:
          - { labels: '{cluster="bad"}', value: 1 }

  - name: LockstepMonitorDown
    interval: 15s
    input_series:
      - { series: 'up{cluster="bad",instance="bad-1",job="lockstep"}', values: 1x4 0x15 }
      - { series: 'lockstep_up{cluster="bad",instance="bad-1",job="lockstep"}', values: 1x4 stale }
      - { series: 'up{cluster="bad-port",instance="bad-port-1",job="lockstep"}', values: 1x20 }
      - { series: 'up{cluster="dead-node",instance="dead-node-1",job="lockstep"}', values: 1x20 }
      - { series: 'lockstep_up{cluster="dead-node",instance="dead-node-1",job="lockstep"}', values: 0x20 }
    promql_expr_test:
      - expr: group by (cluster) (max_over_time(ALERTS{alertname="LockstepMonitorDown",alertstate="firing"}[1h]))
        eval_time: 5m
        exp_samples:
          - { labels: '{cluster="bad"}', value: 1 }
          - { labels: '{cluster="bad-port"}', value: 1 }

  - name: LockstepNodeUnhealthy
    interval: 15s
    input_series:
      - { series: 'lockstep_node_unhealthy{cluster="bad",instance="bad-1",job="lockstep",reason="clock"}', values: 1x60 }
      - { series: 'lockstep_has_leader{cluster="bad-isolated",instance="bad-isolated-1",job="lockstep"}', values: 0x60 }
      - { series: 'lockstep_ready{cluster="bad-isolated",instance="bad-isolated-1",job="lockstep"}', values: 1x60 }
      - { series: 'lockstep_ready{cluster="bad-recovery",instance="bad-recovery-1",job="lockstep"}', values: 0x60 }
      - { series: 'lockstep_has_leader{cluster="bad-recovery",instance="bad-recovery-1",job="lockstep"}', values: 0x60 }
      - { series: 'lockstep_up{cluster="bad-recovery",instance="bad-recovery-1",job="lockstep"}', values: 1x60 }
      - { series: 'lockstep_node_unhealthy{cluster="joining",instance="joining-1",job="lockstep",reason="catching_up"}', values: 1x36 0x23 }
      - { series: 'lockstep_ready{cluster="bad-crash-loop",instance="bad-crash-loop-1",job="lockstep"}', values: 0x60 }
      - { series: 'lockstep_up{cluster="bad-crash-loop",instance="bad-crash-loop-1",job="lockstep"}', values: 1x19 0 1x19 0 1x18 }
      - { series: 'lockstep_ready{cluster="dead",instance="dead-1",job="lockstep"}', values: 1x4 0x55 }
      - { series: 'lockstep_up{cluster="dead",instance="dead-1",job="lockstep"}', values: 1x4 0x55 }
    promql_expr_test:
      - expr: group by (cluster, reason) (max_over_time(ALERTS{alertname="LockstepNodeUnhealthy",alertstate="firing"}[1h]))
        eval_time: 15m
        exp_samples:
          - { labels: '{cluster="bad",reason="clock"}', value: 1 }
          - { labels: '{cluster="bad-isolated",reason="no_leader"}', value: 1 }
          - { labels: '{cluster="bad-crash-loop",reason="not_ready"}', value: 1 }
          - { labels: '{cluster="bad-recovery",reason="not_ready"}', value: 1 }

  - name: LockstepNodeRestarting
    interval: 15s
    input_series:
      - { series: 'lockstep_uptime_seconds{cluster="bad",instance="bad-1",job="lockstep"}', values: 900 5 20 3 18 4 19 }
      - { series: 'lockstep_uptime_seconds{cluster="rollback",instance="rollback-1",job="lockstep"}', values: 900 5 20 3 18 33 48 }
    promql_expr_test:
      - expr: group by (cluster) (max_over_time(ALERTS{alertname="LockstepNodeRestarting",alertstate="firing"}[1h]))
        eval_time: 5m
        exp_samples:
          - { labels: '{cluster="bad"}', value: 1 }

  - name: LockstepFrequentElections
    interval: 15s
    input_series:
      - { series: 'lockstep_leader_changes_total{cluster="bad",instance="bad-1",job="lockstep"}', values: 0x60 1+1x6 7x12 }
      - { series: 'lockstep_leader_changes_total{cluster="rolling-restart",instance="rolling-restart-1",job="lockstep"}', values: 0x60 1+1x4 5x14 }
      - { series: 'lockstep_leader_changes_total{cluster="rolling-restart",instance="rolling-restart-2",job="lockstep"}', values: 0x60 1+1x4 5x14 }
    promql_expr_test:
      - expr: group by (cluster) (max_over_time(ALERTS{alertname="LockstepFrequentElections",alertstate="firing"}[1h]))
        eval_time: 20m
        exp_samples:
          - { labels: '{cluster="bad"}', value: 1 }

  - name: LockstepLeaderSlowLink
    interval: 15s
    input_series:
      - { series: 'lockstep_leader_slow_link{cluster="bad",instance="bad-2",job="lockstep"}', values: 1x60 }
      - { series: 'lockstep_leader_slow_link{cluster="evenly-distant",instance="evenly-distant-1",job="lockstep"}', values: 0x60 }
      - { series: 'lockstep_leader_slow_link{cluster="transferred",instance="transferred-1",job="lockstep"}', values: 1x16 stale }
      - { series: 'lockstep_leader_slow_link{cluster="transferred",instance="transferred-2",job="lockstep"}', values: _x17 0x43 }
    promql_expr_test:
      - expr: group by (instance) (max_over_time(ALERTS{alertname="LockstepLeaderSlowLink",alertstate="firing"}[1h]))
        eval_time: 15m
        exp_samples:
          - { labels: '{instance="bad-2"}', value: 1 }

  - name: LockstepReplicationLag
    interval: 15s
    input_series:
      # The leader changes meanwhile.
      - { series: 'lockstep_replication_lag_seconds{cluster="bad",instance="bad-1",job="lockstep",peer="4"}', values: 11x29 stale }
      - { series: 'lockstep_replication_lag_seconds{cluster="bad",instance="bad-2",job="lockstep",peer="4"}', values: _x30 11x30 }
      - { series: 'lockstep_replication_lag_seconds{cluster="slow-link",instance="slow-link-1",job="lockstep",peer="4"}', values: 9x60 }
      - { series: 'lockstep_replication_lag_seconds{cluster="catching-up",instance="catching-up-1",job="lockstep",peer="4"}', values: 300-10x30 0x29 }
    promql_expr_test:
      - expr: group by (cluster, peer) (max_over_time(ALERTS{alertname="LockstepReplicationLag",alertstate="firing"}[1h]))
        eval_time: 15m
        exp_samples:
          - { labels: '{cluster="bad",peer="4"}', value: 1 }

  - name: LockstepStandbyNotReady
    interval: 15s
    input_series:
      # The standby's own view does not count: it may be cut off.
      - { series: 'lockstep_serving{cluster="bad",instance="bad-1",job="lockstep"}', values: 1x60 }
      - { series: 'lockstep_standbys_ready{cluster="bad",instance="bad-1",job="lockstep"}', values: 0x60 }
      - { series: 'lockstep_serving{cluster="bad",instance="bad-4",job="lockstep"}', values: 0x60 }
      - { series: 'lockstep_standbys_ready{cluster="bad",instance="bad-4",job="lockstep"}', values: 1x60 }
      - { series: 'lockstep_serving{cluster="one-of-two",instance="one-of-two-1",job="lockstep"}', values: 1x60 }
      - { series: 'lockstep_standbys_ready{cluster="one-of-two",instance="one-of-two-1",job="lockstep"}', values: 1x60 }
      - { series: 'lockstep_serving{cluster="one-of-two",instance="one-of-two-4",job="lockstep"}', values: 0x60 }
      - { series: 'lockstep_standbys_ready{cluster="one-of-two",instance="one-of-two-4",job="lockstep"}', values: 0x60 }
      - { series: 'lockstep_serving{cluster="no-standby",instance="no-standby-1",job="lockstep"}', values: 1x60 }
    promql_expr_test:
      - expr: group by (cluster) (max_over_time(ALERTS{alertname="LockstepStandbyNotReady",alertstate="firing"}[1h]))
        eval_time: 15m
        exp_samples:
          - { labels: '{cluster="bad"}', value: 1 }

  - name: LockstepBackupLag
    interval: 15s
    input_series:
      # One record is missing on an idle venue.
      - { series: 'lockstep_ready{cluster="bad",instance="bad-1",job="lockstep"}', values: 1x40 }
      - { series: 'lockstep_applied_sequence{cluster="bad",instance="bad-1",job="lockstep"}', values: 100x40 }
      - { series: 'lockstep_backup_sequence{cluster="bad",instance="bad-1",job="lockstep"}', values: 99x40 }
      - { series: 'lockstep_ready{cluster="busy",instance="busy-1",job="lockstep"}', values: 1x40 }
      - { series: 'lockstep_applied_sequence{cluster="busy",instance="busy-1",job="lockstep"}', values: 50000+1000000x40 }
      - { series: 'lockstep_backup_sequence{cluster="busy",instance="busy-1",job="lockstep"}', values: 0+1000000x40 }
      - { series: 'lockstep_ready{cluster="recovering",instance="recovering-1",job="lockstep"}', values: 0x40 }
      - { series: 'lockstep_applied_sequence{cluster="recovering",instance="recovering-1",job="lockstep"}', values: 100x40 }
      - { series: 'lockstep_backup_sequence{cluster="recovering",instance="recovering-1",job="lockstep"}', values: 0x40 }
    promql_expr_test:
      - expr: group by (cluster) (max_over_time(ALERTS{alertname="LockstepBackupLag",alertstate="firing"}[1h]))
        eval_time: 10m
        exp_samples:
          - { labels: '{cluster="bad"}', value: 1 }

  - name: LockstepDiskLow
    interval: 15s
    input_series:
      - { series: 'lockstep_disk_low{cluster="bad",instance="bad-1",job="lockstep"}', values: 1x40 }
      - { series: 'lockstep_disk_low{cluster="temporary-file",instance="temporary-file-1",job="lockstep"}', values: 1x16 0x23 }
    promql_expr_test:
      - expr: group by (cluster) (max_over_time(ALERTS{alertname="LockstepDiskLow",alertstate="firing"}[1h]))
        eval_time: 10m
        exp_samples:
          - { labels: '{cluster="bad"}', value: 1 }

  - name: LockstepNodeDiverged
    interval: 15s
    input_series:
      - { series: 'lockstep_peers_diverged{cluster="bad",instance="bad-1",job="lockstep"}', values: 0x4 1x4 }
      - { series: 'lockstep_peers_diverged{cluster="same",instance="same-1",job="lockstep"}', values: 0x8 }
    promql_expr_test:
      - expr: group by (cluster) (max_over_time(ALERTS{alertname="LockstepNodeDiverged",alertstate="firing"}[1h]))
        eval_time: 2m
        exp_samples:
          - { labels: '{cluster="bad"}', value: 1 }

  - name: LockstepDamagedFiles
    interval: 15s
    input_series:
      - { series: 'lockstep_damaged_files{cluster="bad",instance="bad-1",job="lockstep"}', values: 1x20 }
      # The repair finished between two scrapes.
      - { series: 'lockstep_damaged_files{cluster="bad-repaired",instance="bad-repaired-1",job="lockstep"}', values: 0x20 }
      - { series: 'lockstep_repaired_files_total{cluster="bad-repaired",instance="bad-repaired-1",job="lockstep"}', values: 0x9 1x10 }
      - { series: 'lockstep_damaged_files{cluster="long-ago",instance="long-ago-1",job="lockstep"}', values: 0x20 }
      - { series: 'lockstep_repaired_files_total{cluster="long-ago",instance="long-ago-1",job="lockstep"}', values: 3x20 }
    promql_expr_test:
      - expr: group by (cluster) (max_over_time(ALERTS{alertname="LockstepDamagedFiles",alertstate="firing"}[1h]))
        eval_time: 5m
        exp_samples:
          - { labels: '{cluster="bad"}', value: 1 }
          - { labels: '{cluster="bad-repaired"}', value: 1 }

  - name: LockstepSnapshotsFailing
    interval: 15s
    input_series:
      - { series: 'lockstep_snapshot_failures_total{cluster="bad",instance="bad-1",job="lockstep"}', values: 0x19 1x19 2x19 3x19 4x20 }
      - { series: 'lockstep_snapshot_failures_total{cluster="once",instance="once-1",job="lockstep"}', values: 0x19 1x80 }
    promql_expr_test:
      - expr: group by (cluster) (max_over_time(ALERTS{alertname="LockstepSnapshotsFailing",alertstate="firing"}[1h]))
        eval_time: 25m
        exp_samples:
          - { labels: '{cluster="bad"}', value: 1 }

  - name: LockstepCapacityHigh
    interval: 15s
    input_series:
      - { series: 'lockstep_capacity_used{cluster="bad",instance="bad-1",job="lockstep",capacity="open_orders"}', values: 81x40 }
      - { series: 'lockstep_capacity_limit{cluster="bad",instance="bad-1",job="lockstep",capacity="open_orders"}', values: 100x40 }
      - { series: 'lockstep_capacity_used{cluster="below",instance="below-1",job="lockstep",capacity="open_orders"}', values: 79x40 }
      - { series: 'lockstep_capacity_limit{cluster="below",instance="below-1",job="lockstep",capacity="open_orders"}', values: 100x40 }
      - { series: 'lockstep_capacity_used{cluster="exactly-sized",instance="exactly-sized-1",job="lockstep",capacity="instruments"}', values: 100x40 }
      - { series: 'lockstep_capacity_limit{cluster="exactly-sized",instance="exactly-sized-1",job="lockstep",capacity="instruments"}', values: 100x40 }
    promql_expr_test:
      - expr: group by (cluster, capacity) (max_over_time(ALERTS{alertname="LockstepCapacityHigh",alertstate="firing"}[1h]))
        eval_time: 10m
        exp_samples:
          - { labels: '{cluster="bad",capacity="open_orders"}', value: 1 }

  - name: LockstepFeedDegraded
    interval: 15s
    input_series:
      - { series: 'lockstep_feed_lag_batches{cluster="bad-hung",instance="bad-hung-1",job="lockstep"}', values: 3x100 }
      - { series: 'lockstep_feed_index{cluster="bad-hung",instance="bad-hung-1",job="lockstep"}', values: 7x100 }
      - { series: 'lockstep_feed_enabled{cluster="bad",instance="bad-1",job="lockstep"}', values: 1x80 }
      - { series: 'lockstep_feed_live{cluster="bad",instance="bad-1",job="lockstep"}', values: 0x80 }
      - { series: 'lockstep_has_leader{cluster="bad",instance="bad-1",job="lockstep"}', values: 1x80 }
      - { series: 'lockstep_feed_failures_total{cluster="bad-failing",instance="bad-failing-1",job="lockstep"}', values: 0x19 1x19 2x19 3x20 }
      - { series: 'lockstep_feed_datagrams_dropped_total{cluster="bad-dropping",instance="bad-dropping-1",job="lockstep"}', values: 0+1x80 }
      - { series: 'lockstep_feed_datagrams_dropped_total{cluster="one-burst",instance="one-burst-1",job="lockstep"}', values: 0x9 500x70 }
      - { series: 'lockstep_feed_enabled{cluster="no-feed",instance="no-feed-1",job="lockstep"}', values: 0x80 }
      - { series: 'lockstep_feed_live{cluster="no-feed",instance="no-feed-1",job="lockstep"}', values: 0x80 }
      - { series: 'lockstep_has_leader{cluster="no-feed",instance="no-feed-1",job="lockstep"}', values: 1x80 }
    promql_expr_test:
      - expr: group by (cluster) (max_over_time(ALERTS{alertname="LockstepFeedDegraded",alertstate="firing"}[1h]))
        eval_time: 20m
        exp_samples:
          - { labels: '{cluster="bad-hung"}', value: 1 }
          - { labels: '{cluster="bad"}', value: 1 }
          - { labels: '{cluster="bad-failing"}', value: 1 }
          - { labels: '{cluster="bad-dropping"}', value: 1 }

  - name: LockstepHighLatency
    interval: 15s
    input_series:
      - { series: 'lockstep_order_latency_seconds_bucket{cluster="bad",instance="bad-1",job="lockstep",stage="total",le="0.04"}', values: 0+980x60 }
      - { series: 'lockstep_order_latency_seconds_bucket{cluster="bad",instance="bad-1",job="lockstep",stage="total",le="0.1"}', values: 0+1000x60 }
      - { series: 'lockstep_order_latency_seconds_bucket{cluster="bad",instance="bad-1",job="lockstep",stage="total",le="+Inf"}', values: 0+1000x60 }
      - { series: 'lockstep_order_latency_seconds_count{cluster="bad",instance="bad-1",job="lockstep",stage="total"}', values: 0+1000x60 }
      - { series: 'lockstep_order_latency_seconds_bucket{cluster="outliers",instance="outliers-1",job="lockstep",stage="total",le="0.04"}', values: 0+995x60 }
      - { series: 'lockstep_order_latency_seconds_bucket{cluster="outliers",instance="outliers-1",job="lockstep",stage="total",le="0.1"}', values: 0+1000x60 }
      - { series: 'lockstep_order_latency_seconds_bucket{cluster="outliers",instance="outliers-1",job="lockstep",stage="total",le="+Inf"}', values: 0+1000x60 }
      - { series: 'lockstep_order_latency_seconds_count{cluster="outliers",instance="outliers-1",job="lockstep",stage="total"}', values: 0+1000x60 }
      - { series: 'lockstep_order_latency_seconds_bucket{cluster="quiet",instance="quiet-1",job="lockstep",stage="total",le="0.04"}', values: 0+0x60 }
      - { series: 'lockstep_order_latency_seconds_bucket{cluster="quiet",instance="quiet-1",job="lockstep",stage="total",le="0.1"}', values: 0+1x60 }
      - { series: 'lockstep_order_latency_seconds_bucket{cluster="quiet",instance="quiet-1",job="lockstep",stage="total",le="+Inf"}', values: 0+1x60 }
      - { series: 'lockstep_order_latency_seconds_count{cluster="quiet",instance="quiet-1",job="lockstep",stage="total"}', values: 0+1x60 }
      - { series: 'lockstep_order_latency_seconds_bucket{cluster="closed",instance="closed-1",job="lockstep",stage="total",le="0.04"}', values: 0+0x60 }
      - { series: 'lockstep_order_latency_seconds_bucket{cluster="closed",instance="closed-1",job="lockstep",stage="total",le="0.1"}', values: 0+0x60 }
      - { series: 'lockstep_order_latency_seconds_bucket{cluster="closed",instance="closed-1",job="lockstep",stage="total",le="+Inf"}', values: 0+0x60 }
      - { series: 'lockstep_order_latency_seconds_count{cluster="closed",instance="closed-1",job="lockstep",stage="total"}', values: 0+0x60 }
    promql_expr_test:
      - expr: group by (cluster) (max_over_time(ALERTS{alertname="LockstepHighLatency",alertstate="firing"}[1h]))
        eval_time: 15m
        exp_samples:
          - { labels: '{cluster="bad"}', value: 1 }

  - name: LockstepHighLatency allows for distance
    interval: 15s
    input_series:
      - { series: 'lockstep_serving{cluster="evenly-distant",instance="evenly-distant-1",job="lockstep"}', values: 1x60 }
      - { series: 'lockstep_quorum_round_trip_seconds{cluster="evenly-distant",instance="evenly-distant-1",job="lockstep"}', values: 0.3x60 }
      - { series: 'lockstep_order_latency_seconds_bucket{cluster="evenly-distant",instance="evenly-distant-1",job="lockstep",stage="total",le="0.268"}', values: 0x60 }
      - { series: 'lockstep_order_latency_seconds_bucket{cluster="evenly-distant",instance="evenly-distant-1",job="lockstep",stage="total",le="0.403"}', values: 0+1000x60 }
      - { series: 'lockstep_order_latency_seconds_bucket{cluster="evenly-distant",instance="evenly-distant-1",job="lockstep",stage="total",le="+Inf"}', values: 0+1000x60 }
      - { series: 'lockstep_order_latency_seconds_count{cluster="evenly-distant",instance="evenly-distant-1",job="lockstep",stage="total"}', values: 0+1000x60 }
      - { series: 'lockstep_serving{cluster="bad-congested",instance="bad-congested-1",job="lockstep"}', values: 1x60 }
      - { series: 'lockstep_quorum_round_trip_seconds{cluster="bad-congested",instance="bad-congested-1",job="lockstep"}', values: 2x60 }
      - { series: 'lockstep_order_latency_seconds_bucket{cluster="bad-congested",instance="bad-congested-1",job="lockstep",stage="total",le="1.611"}', values: 0x60 }
      - { series: 'lockstep_order_latency_seconds_bucket{cluster="bad-congested",instance="bad-congested-1",job="lockstep",stage="total",le="2.147"}', values: 0+1000x60 }
      - { series: 'lockstep_order_latency_seconds_bucket{cluster="bad-congested",instance="bad-congested-1",job="lockstep",stage="total",le="+Inf"}', values: 0+1000x60 }
      - { series: 'lockstep_order_latency_seconds_count{cluster="bad-congested",instance="bad-congested-1",job="lockstep",stage="total"}', values: 0+1000x60 }
      - { series: 'lockstep_serving{cluster="bad-near",instance="bad-near-1",job="lockstep"}', values: 1x60 }
      - { series: 'lockstep_quorum_round_trip_seconds{cluster="bad-near",instance="bad-near-1",job="lockstep"}', values: 0.001x60 }
      - { series: 'lockstep_order_latency_seconds_bucket{cluster="bad-near",instance="bad-near-1",job="lockstep",stage="total",le="0.268"}', values: 0x60 }
      - { series: 'lockstep_order_latency_seconds_bucket{cluster="bad-near",instance="bad-near-1",job="lockstep",stage="total",le="0.403"}', values: 0+1000x60 }
      - { series: 'lockstep_order_latency_seconds_bucket{cluster="bad-near",instance="bad-near-1",job="lockstep",stage="total",le="+Inf"}', values: 0+1000x60 }
      - { series: 'lockstep_order_latency_seconds_count{cluster="bad-near",instance="bad-near-1",job="lockstep",stage="total"}', values: 0+1000x60 }
      # No commit waits for this distant follower.
      - { series: 'lockstep_quorum_round_trip_seconds{cluster="bad-near",instance="bad-near-3",job="lockstep"}', values: 0.3x60 }
    promql_expr_test:
      - expr: group by (cluster) (max_over_time(ALERTS{alertname="LockstepHighLatency",alertstate="firing"}[1h]))
        eval_time: 15m
        exp_samples:
          - { labels: '{cluster="bad-congested"}', value: 1 }
          - { labels: '{cluster="bad-near"}', value: 1 }

  - name: routine operation raises no alert at all
    interval: 15s
    input_series:
      # A single node without feed or standby. It trades, rolls its day in one long batch, and closes.
      - { series: 'up{cluster="single",instance="single-1",job="lockstep"}', values: 1x80 }
      - { series: 'lockstep_up{cluster="single",instance="single-1",job="lockstep"}', values: 1x80 }
      - { series: 'lockstep_ready{cluster="single",instance="single-1",job="lockstep"}', values: 1x19 0 1x59 }
      - { series: 'lockstep_serving{cluster="single",instance="single-1",job="lockstep"}', values: 1x80 }
      - { series: 'lockstep_has_leader{cluster="single",instance="single-1",job="lockstep"}', values: 1x80 }
      - { series: 'lockstep_voters_healthy{cluster="single",instance="single-1",job="lockstep"}', values: 1x80 }
      - { series: 'lockstep_cluster_voters{cluster="single",instance="single-1",job="lockstep"}', values: 1x80 }
      - { series: 'lockstep_cluster_quorum{cluster="single",instance="single-1",job="lockstep"}', values: 1x80 }
      - { series: 'lockstep_feed_enabled{cluster="single",instance="single-1",job="lockstep"}', values: 0x80 }
      - { series: 'lockstep_feed_live{cluster="single",instance="single-1",job="lockstep"}', values: 0x80 }
      - { series: 'lockstep_queue_depth_bytes{cluster="single",instance="single-1",job="lockstep",queue="ingress"}', values: 64x21 0x58 }
      - { series: 'lockstep_applied_index{cluster="single",instance="single-1",job="lockstep"}', values: 0+10x19 190 200x59 }
      # A rolling restart with two failovers. Each node is away for a minute; one scrape finds no leader.
      - { series: 'up{cluster="rolling",instance="rolling-1",job="lockstep"}', values: 1x80 }
      - { series: 'lockstep_up{cluster="rolling",instance="rolling-1",job="lockstep"}', values: 1x9 0x3 1x66 }
      - { series: 'lockstep_ready{cluster="rolling",instance="rolling-1",job="lockstep"}', values: 1x9 0x4 1x65 }
      - { series: 'lockstep_serving{cluster="rolling",instance="rolling-1",job="lockstep"}', values: 1x9 stale _x3 0x5 1x60 }
      - { series: 'lockstep_has_leader{cluster="rolling",instance="rolling-1",job="lockstep"}', values: 1x9 stale _x3 1x66 }
      - { series: 'lockstep_feed_enabled{cluster="rolling",instance="rolling-1",job="lockstep"}', values: 1x9 stale _x3 1x66 }
      - { series: 'lockstep_feed_live{cluster="rolling",instance="rolling-1",job="lockstep"}', values: 1x9 stale _x3 0 1x65 }
      - { series: 'lockstep_cluster_voters{cluster="rolling",instance="rolling-1",job="lockstep"}', values: 3x9 stale _x3 3x66 }
      - { series: 'lockstep_cluster_quorum{cluster="rolling",instance="rolling-1",job="lockstep"}', values: 2x9 stale _x3 2x66 }
      - { series: 'lockstep_voters_healthy{cluster="rolling",instance="rolling-1",job="lockstep"}', values: 3x9 stale _x9 2x3 3x5 2x3 3x46 }
      - { series: 'lockstep_standbys_ready{cluster="rolling",instance="rolling-1",job="lockstep"}', values: 1x9 stale _x9 1x19 0x3 1x36 }
      - { series: 'up{cluster="rolling",instance="rolling-2",job="lockstep"}', values: 1x80 }
      - { series: 'lockstep_up{cluster="rolling",instance="rolling-2",job="lockstep"}', values: 1x19 0x3 1x56 }
      - { series: 'lockstep_ready{cluster="rolling",instance="rolling-2",job="lockstep"}', values: 1x19 0x4 1x55 }
      - { series: 'lockstep_serving{cluster="rolling",instance="rolling-2",job="lockstep"}', values: 0x10 1x8 stale _x3 0x56 }
      - { series: 'lockstep_has_leader{cluster="rolling",instance="rolling-2",job="lockstep"}', values: 1x9 0 1x8 stale _x3 1x56 }
      - { series: 'lockstep_feed_enabled{cluster="rolling",instance="rolling-2",job="lockstep"}', values: 1x19 stale _x3 1x56 }
      - { series: 'lockstep_feed_live{cluster="rolling",instance="rolling-2",job="lockstep"}', values: 1x9 0 1x8 stale _x3 0 1x55 }
      - { series: 'lockstep_cluster_voters{cluster="rolling",instance="rolling-2",job="lockstep"}', values: 3x19 stale _x3 3x56 }
      - { series: 'lockstep_cluster_quorum{cluster="rolling",instance="rolling-2",job="lockstep"}', values: 2x19 stale _x3 2x56 }
      - { series: 'lockstep_voters_healthy{cluster="rolling",instance="rolling-2",job="lockstep"}', values: stale _x10 2x2 3x5 stale _x60 }
      - { series: 'lockstep_standbys_ready{cluster="rolling",instance="rolling-2",job="lockstep"}', values: stale _x10 1x8 stale _x60 }
      - { series: 'up{cluster="rolling",instance="rolling-3",job="lockstep"}', values: 1x80 }
      - { series: 'lockstep_up{cluster="rolling",instance="rolling-3",job="lockstep"}', values: 1x29 0x3 1x46 }
      - { series: 'lockstep_ready{cluster="rolling",instance="rolling-3",job="lockstep"}', values: 1x29 0x4 1x45 }
      - { series: 'lockstep_serving{cluster="rolling",instance="rolling-3",job="lockstep"}', values: 0x29 stale _x3 0x46 }
      - { series: 'lockstep_has_leader{cluster="rolling",instance="rolling-3",job="lockstep"}', values: 1x9 0 1x18 stale _x3 1x46 }
      - { series: 'lockstep_feed_enabled{cluster="rolling",instance="rolling-3",job="lockstep"}', values: 1x29 stale _x3 1x46 }
      - { series: 'lockstep_feed_live{cluster="rolling",instance="rolling-3",job="lockstep"}', values: 1x9 0 1x18 stale _x3 0 1x45 }
      - { series: 'up{cluster="rolling",instance="rolling-4",job="lockstep"}', values: 1x80 }
      - { series: 'lockstep_up{cluster="rolling",instance="rolling-4",job="lockstep"}', values: 1x39 0x3 1x36 }
      - { series: 'lockstep_ready{cluster="rolling",instance="rolling-4",job="lockstep"}', values: 1x39 0x4 1x35 }
      - { series: 'lockstep_serving{cluster="rolling",instance="rolling-4",job="lockstep"}', values: 0x39 stale _x3 0x36 }
      - { series: 'lockstep_has_leader{cluster="rolling",instance="rolling-4",job="lockstep"}', values: 1x9 0 1x28 stale _x3 1x36 }
      - { series: 'lockstep_feed_enabled{cluster="rolling",instance="rolling-4",job="lockstep"}', values: 1x39 stale _x3 1x36 }
      - { series: 'lockstep_feed_live{cluster="rolling",instance="rolling-4",job="lockstep"}', values: 1x9 0 1x28 stale _x3 0 1x35 }
    promql_expr_test:
      - expr: max_over_time(ALERTS{alertstate="firing"}[1h])
        eval_time: 20m
        exp_samples: []

  - name: LockstepGatewayNotServing
    interval: 15s
    input_series:
      - { series: 'up{cluster="bad-leaderless",instance="bad-leaderless-1",job="lockstep-gateway"}', values: 1x20 }
      - { series: 'lockstep_ready{cluster="bad-leaderless",instance="bad-leaderless-1",job="lockstep-gateway"}', values: 1x4 0x15 }
      - { series: 'up{cluster="bad-host",instance="bad-host-1",job="lockstep-gateway"}', values: 1x4 0x15 }
      - { series: 'up{cluster="failover",instance="failover-1",job="lockstep-gateway"}', values: 1x20 }
      - { series: 'lockstep_ready{cluster="failover",instance="failover-1",job="lockstep-gateway"}', values: 1x4 0 0 1x13 }
    promql_expr_test:
      - expr: group by (cluster) (max_over_time(ALERTS{alertname="LockstepGatewayNotServing",alertstate="firing"}[1h]))
        eval_time: 5m
        exp_samples:
          - { labels: '{cluster="bad-leaderless"}', value: 1 }
          - { labels: '{cluster="bad-host"}', value: 1 }

  - name: LockstepGatewayNodeUnreachable
    interval: 15s
    input_series:
      - { series: 'lockstep_gateway_nodes{cluster="bad",instance="bad-1",job="lockstep-gateway"}', values: 3x60 }
      - { series: 'lockstep_gateway_nodes_connected{cluster="bad",instance="bad-1",job="lockstep-gateway"}', values: 3x4 2x55 }
      - { series: 'lockstep_gateway_nodes{cluster="reboot",instance="reboot-1",job="lockstep-gateway"}', values: 3x60 }
      - { series: 'lockstep_gateway_nodes_connected{cluster="reboot",instance="reboot-1",job="lockstep-gateway"}', values: 3x4 2x30 3x24 }
    promql_expr_test:
      - expr: group by (cluster) (max_over_time(ALERTS{alertname="LockstepGatewayNodeUnreachable",alertstate="firing"}[1h]))
        eval_time: 15m
        exp_samples:
          - { labels: '{cluster="bad"}', value: 1 }

  - name: LockstepGatewayDroppedClients
    interval: 15s
    input_series:
      - { series: 'lockstep_gateway_sessions_dropped_total{cluster="bad",instance="bad-1",job="lockstep-gateway",reason="grace_expired"}', values: 0x4 2x15 }
      - { series: 'lockstep_gateway_sessions_dropped_total{cluster="earlier",instance="earlier-1",job="lockstep-gateway",reason="grace_expired"}', values: 2x20 }
      - { series: 'lockstep_gateway_sessions_dropped_total{cluster="restarted",instance="restarted-1",job="lockstep-gateway",reason="grace_expired"}', values: 2x4 0x15 }
    promql_expr_test:
      - expr: group by (cluster) (max_over_time(ALERTS{alertname="LockstepGatewayDroppedClients",alertstate="firing"}[1h]))
        eval_time: 5m
        exp_samples:
          - { labels: '{cluster="bad"}', value: 1 }

  - name: LockstepFixDown
    interval: 15s
    input_series:
      - { series: 'up{cluster="bad",instance="bad-1",job="lockstep-fix"}', values: 1x4 0x15 }
      - { series: 'up{cluster="restarted",instance="restarted-1",job="lockstep-fix"}', values: 1x4 0 1x14 }
    promql_expr_test:
      - expr: group by (cluster) (max_over_time(ALERTS{alertname="LockstepFixDown",alertstate="firing"}[1h]))
        eval_time: 5m
        exp_samples:
          - { labels: '{cluster="bad"}', value: 1 }

  - name: LockstepFixRefusesLogons
    interval: 15s
    input_series:
      - { series: 'lockstep_fix_logons_refused_total{cluster="bad",instance="bad-1",job="lockstep-fix",reason="unavailable"}', values: 0+1x40 }
      - { series: 'lockstep_fix_logons_refused_total{cluster="brief",instance="brief-1",job="lockstep-fix",reason="unavailable"}', values: 0+1x4 4x35 }
      - { series: 'lockstep_fix_logons_refused_total{cluster="passwords",instance="passwords-1",job="lockstep-fix",reason="credentials"}', values: 0+1x40 }
    promql_expr_test:
      - expr: group by (cluster) (max_over_time(ALERTS{alertname="LockstepFixRefusesLogons",alertstate="firing"}[1h]))
        eval_time: 10m
        exp_samples:
          - { labels: '{cluster="bad"}', value: 1 }

  - name: LockstepFixStateNotSaved
    interval: 15s
    input_series:
      - { series: 'lockstep_fix_state_write_failures_total{cluster="bad",instance="bad-1",job="lockstep-fix",draining="7"}', values: 0x4 1x15 }
      - { series: 'lockstep_fix_state_write_failures_total{cluster="upgraded",instance="upgraded-1",job="lockstep-fix"}', values: 3x4 0x15 }
      - { series: 'lockstep_fix_state_write_failures_total{cluster="upgraded",instance="upgraded-1",job="lockstep-fix",draining="7"}', values: _x5 3x15 }
    promql_expr_test:
      - expr: group by (cluster) (max_over_time(ALERTS{alertname="LockstepFixStateNotSaved",alertstate="firing"}[1h]))
        eval_time: 5m
        exp_samples:
          - { labels: '{cluster="bad"}', value: 1 }

  - name: LockstepFixClientsMustReconcile
    interval: 15s
    input_series:
      - { series: 'lockstep_fix_recovery_notices_total{cluster="bad",instance="bad-1",job="lockstep-fix"}', values: 0x4 1x15 }
      - { series: 'lockstep_fix_states_discarded_total{cluster="bad-state",instance="bad-state-1",job="lockstep-fix"}', values: 0x4 1x15 }
      - { series: 'lockstep_fix_recovery_notices_total{cluster="earlier",instance="earlier-1",job="lockstep-fix"}', values: 2x20 }
    promql_expr_test:
      - expr: group by (cluster) (max_over_time(ALERTS{alertname="LockstepFixClientsMustReconcile",alertstate="firing"}[1h]))
        eval_time: 5m
        exp_samples:
          - { labels: '{cluster="bad"}', value: 1 }
          - { labels: '{cluster="bad-state"}', value: 1 }

  - name: LockstepApiDown
    interval: 15s
    input_series:
      - { series: 'up{cluster="bad",instance="bad-1",job="lockstep-trading"}', values: 1x4 0x55 }
      - { series: 'up{cluster="restarted",instance="restarted-1",job="lockstep-trading"}', values: 1x4 0 1x54 }
    promql_expr_test:
      - expr: group by (cluster) (max_over_time(ALERTS{alertname="LockstepApiDown",alertstate="firing"}[1h]))
        eval_time: 10m
        exp_samples:
          - { labels: '{cluster="bad"}', value: 1 }

  - name: LockstepApiErrors
    interval: 15s
    input_series:
      - { series: 'lockstep_trading_responses_total{cluster="bad",instance="bad-1",job="lockstep-trading",status="503"}', values: 0+1x60 }
      - { series: 'lockstep_trading_responses_total{cluster="bad",instance="bad-1",job="lockstep-trading",status="200"}', values: 0+9x60 }
      - { series: 'lockstep_trading_responses_total{cluster="bad",instance="bad-1",job="lockstep-trading",status="401"}', values: 0+900x60 }
      - { series: 'lockstep_trading_responses_total{cluster="bad-unknown",instance="bad-unknown-1",job="lockstep-trading",status="504"}', values: 0+1x60 }
      - { series: 'lockstep_trading_responses_total{cluster="rare",instance="rare-1",job="lockstep-trading",status="503"}', values: 0+1x60 }
      - { series: 'lockstep_trading_responses_total{cluster="rare",instance="rare-1",job="lockstep-trading",status="200"}', values: 0+99x60 }
      - { series: 'lockstep_trading_responses_total{cluster="failover",instance="failover-1",job="lockstep-trading",status="504"}', values: 0x4 50x55 }
      - { series: 'lockstep_trading_responses_total{cluster="closed",instance="closed-1",job="lockstep-trading",status="503"}', values: 0+1x60 }
      - { series: 'lockstep_serving{cluster="closed",instance="closed-1",job="lockstep"}', values: 1x60 }
      - { series: 'lockstep_day_open{cluster="closed",instance="closed-1",job="lockstep"}', values: 0x60 }
    promql_expr_test:
      - expr: group by (cluster) (max_over_time(ALERTS{alertname="LockstepApiErrors",alertstate="firing"}[1h]))
        eval_time: 10m
        exp_samples:
          - { labels: '{cluster="bad"}', value: 1 }
          - { labels: '{cluster="bad-unknown"}', value: 1 }

  - name: LockstepApiHistoryUnavailable
    interval: 15s
    input_series:
      - { series: 'lockstep_trading_history_available{cluster="bad",instance="bad-1",job="lockstep-trading"}', values: 1x4 0x55 }
      - { series: 'lockstep_trading_history_available{cluster="upgraded",instance="upgraded-1",job="lockstep-trading"}', values: 1x4 0 0 1x53 }
    promql_expr_test:
      - expr: group by (cluster) (max_over_time(ALERTS{alertname="LockstepApiHistoryUnavailable",alertstate="firing"}[1h]))
        eval_time: 10m
        exp_samples:
          - { labels: '{cluster="bad"}', value: 1 }

  - name: LockstepApiBadSignatures
    interval: 15s
    input_series:
      - { series: 'lockstep_trading_bad_signatures_total{cluster="bad",instance="bad-1",job="lockstep-trading"}', values: 0+10x60 }
      - { series: 'lockstep_trading_bad_signatures_total{cluster="few",instance="few-1",job="lockstep-trading"}', values: 0+1x60 }
    promql_expr_test:
      - expr: group by (cluster) (max_over_time(ALERTS{alertname="LockstepApiBadSignatures",alertstate="firing"}[1h]))
        eval_time: 10m
        exp_samples:
          - { labels: '{cluster="bad"}', value: 1 }

  - name: LockstepApiLoginFailures
    interval: 15s
    input_series:
      - { series: 'lockstep_trading_login_failures_total{cluster="bad",instance="bad-1",job="lockstep-trading"}', values: 0+2x60 }
      - { series: 'lockstep_trading_login_failures_total{cluster="revoked",instance="revoked-1",job="lockstep-trading"}', values: 0 4 5 5 6x4 7x8 8x40 }
      - { series: 'lockstep_trading_login_failures_total{cluster="closed",instance="closed-1",job="lockstep-trading"}', values: 0+2x60 }
      - { series: 'lockstep_serving{cluster="closed",instance="closed-1",job="lockstep"}', values: 1x60 }
      - { series: 'lockstep_day_open{cluster="closed",instance="closed-1",job="lockstep"}', values: 0x60 }
    promql_expr_test:
      - expr: group by (cluster) (max_over_time(ALERTS{alertname="LockstepApiLoginFailures",alertstate="firing"}[1h]))
        eval_time: 10m
        exp_samples:
          - { labels: '{cluster="bad"}', value: 1 }

  - name: LockstepApiClientsMustReconcile
    interval: 15s
    input_series:
      - { series: 'lockstep_trading_recoveries_total{cluster="bad",instance="bad-1",job="lockstep-trading"}', values: 0x4 1x55 }
      - { series: 'lockstep_trading_recoveries_total{cluster="earlier",instance="earlier-1",job="lockstep-trading"}', values: 2x60 }
    promql_expr_test:
      - expr: group by (cluster) (max_over_time(ALERTS{alertname="LockstepApiClientsMustReconcile",alertstate="firing"}[1h]))
        eval_time: 10m
        exp_samples:
          - { labels: '{cluster="bad"}', value: 1 }

  - name: LockstepApiHistoryRebuilt
    interval: 15s
    input_series:
      - { series: 'lockstep_trading_history_rebuilds_total{cluster="bad",instance="bad-1",job="lockstep-trading"}', values: 0x4 1x55 }
      - { series: 'lockstep_trading_history_rebuilds_total{cluster="bad-at-start",instance="bad-at-start-1",job="lockstep-trading"}', values: _x4 1x55 }
      - { series: 'lockstep_trading_history_rebuilds_total{cluster="healthy",instance="healthy-1",job="lockstep-trading"}', values: 0x60 }
    promql_expr_test:
      - expr: group by (cluster) (max_over_time(ALERTS{alertname="LockstepApiHistoryRebuilt",alertstate="firing"}[1h]))
        eval_time: 10m
        exp_samples:
          - { labels: '{cluster="bad"}', value: 1 }
          - { labels: '{cluster="bad-at-start"}', value: 1 }

  - name: LockstepApiKeysAway
    interval: 15s
    input_series:
      - { series: 'lockstep_trading_key_away_seconds{cluster="bad",instance="bad-1",job="lockstep-trading",key="BOT1"}', values: 345500+15x60 }
      - { series: 'lockstep_trading_key_away_seconds{cluster="recent",instance="recent-1",job="lockstep-trading",key="BOT1"}', values: 0+15x60 }
      - { series: 'lockstep_trading_key_away_seconds{cluster="gone",instance="gone-1",job="lockstep-trading",key="BOT1"}', values: 700000+15x60 }
    promql_expr_test:
      - expr: group by (cluster) (max_over_time(ALERTS{alertname="LockstepApiKeysAway",alertstate="firing"}[1h]))
        eval_time: 10m
        exp_samples:
          - { labels: '{cluster="bad"}', value: 1 }

  - name: LockstepApiHistoryGap
    interval: 15s
    input_series:
      - { series: 'lockstep_trading_history_gaps_total{cluster="bad",instance="bad-1",job="lockstep-trading"}', values: 0x4 1x55 }
      - { series: 'lockstep_trading_history_gaps_total{cluster="earlier",instance="earlier-1",job="lockstep-trading"}', values: 2x60 }
    promql_expr_test:
      - expr: group by (cluster) (max_over_time(ALERTS{alertname="LockstepApiHistoryGap",alertstate="firing"}[1h]))
        eval_time: 10m
        exp_samples:
          - { labels: '{cluster="bad"}', value: 1 }

  - name: LockstepApiHistoryFull
    interval: 15s
    input_series:
      - { series: 'lockstep_trading_history_evictions_total{cluster="bad",instance="bad-1",job="lockstep-trading"}', values: 0x4 1x55 }
      - { series: 'lockstep_trading_history_evictions_total{cluster="earlier",instance="earlier-1",job="lockstep-trading"}', values: 2x60 }
    promql_expr_test:
      - expr: group by (cluster) (max_over_time(ALERTS{alertname="LockstepApiHistoryFull",alertstate="firing"}[1h]))
        eval_time: 10m
        exp_samples:
          - { labels: '{cluster="bad"}', value: 1 }

  - name: a gateway raises no alert of a node
    interval: 15s
    input_series:
      - { series: 'lockstep_up{cluster="dead",instance="dead-1",job="lockstep-gateway"}', values: 0x60 }
      - { series: 'lockstep_up{cluster="leaderless",instance="leaderless-1",job="lockstep-gateway"}', values: 1x60 }
      - { series: 'lockstep_ready{cluster="leaderless",instance="leaderless-1",job="lockstep-gateway"}', values: 0x60 }
    promql_expr_test:
      - expr: group by (cluster) (max_over_time(ALERTS{alertname=~"LockstepNode.*",alertstate="firing"}[1h]))
        eval_time: 15m
        exp_samples: []

  - name: a notification names the cluster and the runbook entry
    interval: 15s
    input_series:
      - { series: 'lockstep_capacity_used{cluster="bad",instance="bad-1",job="lockstep",capacity="open_orders"}', values: 96x40 }
      - { series: 'lockstep_capacity_limit{cluster="bad",instance="bad-1",job="lockstep",capacity="open_orders"}', values: 100x40 }
    alert_rule_test:
      - alertname: LockstepCapacityCritical
        eval_time: 2m
        exp_alerts:
          - exp_labels: { severity: page, cluster: bad, capacity: open_orders }
            exp_annotations:
              summary: "bad: open_orders is 96% full; at the limit, orders are rejected"
              runbook: docs/reference/alerts.md#lockstepcapacitycritical
