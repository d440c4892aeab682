# Prometheus alert rules. They expect the jobs `lockstep` and `lockstep-gateway`, a target label `cluster`, and a scrape interval
# of at most 15 s (prometheus.yml). Each alert has an entry in docs/reference/alerts.md, and a unit test in alerts_test.yml.
groups:
  # Clients are affected now, or will be after one more fault.
  - name: lockstep-pages
    rules:
      - alert: LockstepNotServing
        # The last clause: if only the leader's monitor is down, a follower still reports the leader. A stalled one may be wrong.
        expr: |
          group by (cluster) (up{job="lockstep"})
          unless on (cluster) (lockstep_serving == 1 and lockstep_ready == 1)
          unless on (cluster) (
            lockstep_has_leader == 1 and ignoring (role) lockstep_role{role="follower"} == 1 and lockstep_ready == 1
            and on (cluster) up{job="lockstep"} == 0
            unless on (cluster) lockstep_role{role="leader"} == 1
          )
        for: 30s
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.cluster }}: no node serves clients"
          runbook: docs/reference/alerts.md#lockstepnotserving

      - alert: LockstepOrdersStalled
        # An idle venue applies nothing either, but has nothing waiting.
        expr: |
          (
            sum without (queue) (lockstep_queue_depth_bytes{queue=~"ingress|log_buffer"}) > 0
            or lockstep_commit_index > lockstep_applied_index
          )
          and delta(lockstep_applied_index[35s]) == 0
          and lockstep_serving == 1
        for: 20s
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.cluster }}: the leader {{ $labels.instance }} has requests waiting, and applies none"
          runbook: docs/reference/alerts.md#lockstepordersstalled

      - alert: LockstepCancelOnly
        # A leader first tries to transfer leadership to a node with more space.
        expr: lockstep_disk_cancel_only == 1 and lockstep_serving == 1
        for: 30s
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.cluster }}: new orders are rejected, because the disk of {{ $labels.instance }} is nearly full"
          runbook: docs/reference/alerts.md#lockstepcancelonly

      - alert: LockstepTradingSuspended
        expr: lockstep_trading_suspended == 1 and lockstep_serving == 1 unless lockstep_ledger_fault == 1
        for: 30s
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.cluster }}: the venue is cancel-only after possible data loss, and waits for an operator"
          runbook: docs/reference/alerts.md#locksteptradingsuspended

      - alert: LockstepLedgerFault
        expr: lockstep_ledger_fault == 1 or lockstep_ledger_scan_failed == 1
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.cluster }}: the ledger does not add up, so money was invented or lost"
          runbook: docs/reference/alerts.md#lockstepledgerfault

      - alert: LockstepInstrumentHalted
        expr: |
          lockstep_instruments_obstructed{cause="halted"} > 0
          and ignoring (cause) (lockstep_serving == 1 and lockstep_day_open == 1 and lockstep_trading_suspended == 0)
        for: 10m
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.cluster }}: {{ $value }} instruments are halted"
          runbook: docs/reference/alerts.md#lockstepinstrumenthalted

      - alert: LockstepAuctionTooLong
        expr: lockstep_unscheduled_auction_age_seconds > 900 and lockstep_serving == 1
        for: 30s
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.cluster }}: an instrument has been in an auction for over 15 minutes"
          runbook: docs/reference/alerts.md#lockstepauctiontoolong

      - alert: LockstepDriftLimit
        # The counter shows a band that has reached its limit and returned between two scrapes.
        expr: |
          (
            max without (cause) (lockstep_instruments_obstructed{cause=~"drift_limit|halted_auction"}) > 0
            or increase(lockstep_drift_limits_reached_total[5m]) > 0
          ) and lockstep_serving == 1
        for: 30s
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.cluster }}: a price band has moved as far as it may without an operator, or an auction waits beyond it"
          runbook: docs/reference/alerts.md#lockstepdriftlimit

      - alert: LockstepQuorumAtRisk
        # The first comparison exempts clusters of one or two voters that are complete.
        expr: |
          min by (cluster) (
            lockstep_voters_healthy < lockstep_cluster_voters and lockstep_voters_healthy <= lockstep_cluster_quorum
          )
        for: 15m
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.cluster }}: only {{ $value }} voters are healthy; one more failure stops trading"
          runbook: docs/reference/alerts.md#lockstepquorumatrisk

      - alert: LockstepCapacityCritical
        # Orders fill only these capacities. The others limit operator commands. Distant orders stop at nine tenths.
        expr: |
          max by (cluster, capacity) (
            lockstep_capacity_used{capacity=~"open_orders|price_levels|positions"} / lockstep_capacity_limit
          ) >= 0.9
        for: 1m
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.cluster }}: {{ $labels.capacity }} is {{ $value | humanizePercentage }} full; at the limit, orders are rejected"
          runbook: docs/reference/alerts.md#lockstepcapacitycritical

      - alert: LockstepFeedDown
        # A dead node exports no `feed_enabled`, so its last value counts while it is a target. A publisher that hangs
        # leaves `feed_live` at 1.
        expr: |
          group by (cluster) (last_over_time(lockstep_feed_enabled[1d]) == 1 and up{job="lockstep"})
          unless on (cluster) (
            lockstep_feed_live == 1 unless (lockstep_feed_lag_batches > 0 and delta(lockstep_feed_index[35s]) == 0)
          )
          and on (cluster) lockstep_serving == 1
        for: 1m
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.cluster }}: the venue trades, but no node publishes live market data"
          runbook: docs/reference/alerts.md#lockstepfeeddown

      - alert: LockstepFeedsDiffer
        expr: sum by (cluster) (increase(lockstep_feed_checksum_mismatches_total[15m])) > 0
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.cluster }}: nodes have published different market data"
          runbook: docs/reference/alerts.md#lockstepfeedsdiffer

      - alert: LockstepGatewayNotServing
        expr: up{job="lockstep-gateway"} unless lockstep_ready == 1
        for: 30s
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.cluster }}: the gateway at {{ $labels.instance }} is down or has no leader"
          runbook: docs/reference/alerts.md#lockstepgatewaynotserving

      - alert: LockstepApiDown
        expr: up{job="lockstep-trading"} == 0
        for: 30s
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.cluster }}: the trading API at {{ $labels.instance }} is down"
          runbook: docs/reference/alerts.md#lockstepapidown

      - alert: LockstepApiErrors
        expr: |
          sum by (cluster, instance) (rate(lockstep_trading_responses_total{status=~"503|504"}[2m]))
          > 0.05 * sum by (cluster, instance) (rate(lockstep_trading_responses_total{status!~"401|429"}[2m]))
          unless on (cluster) (lockstep_serving == 1 and lockstep_day_open == 0)
        for: 5m
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.cluster }}: the trading API at {{ $labels.instance }} fails over 5% of the requests"
          runbook: docs/reference/alerts.md#lockstepapierrors

      - alert: LockstepApiHistoryUnavailable
        expr: lockstep_trading_history_available == 0
        for: 2m
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.cluster }}: the trading API at {{ $labels.instance }} cannot use its history"
          runbook: docs/reference/alerts.md#lockstepapihistoryunavailable

      - alert: LockstepFixDown
        expr: up{job="lockstep-fix"} == 0
        for: 30s
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.cluster }}: the FIX translator at {{ $labels.instance }} is down"
          runbook: docs/reference/alerts.md#lockstepfixdown

      - alert: LockstepFixRefusesLogons
        expr: sum by (cluster, instance, reason) (increase(lockstep_fix_logons_refused_total{reason=~"unavailable|limit"}[2m])) > 0
        for: 5m
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.cluster }}: the FIX translator at {{ $labels.instance }} refuses logons: {{ $labels.reason }}"
          runbook: docs/reference/alerts.md#lockstepfixrefuseslogons

      - alert: LockstepFixStateNotSaved
        expr: sum by (cluster, instance) (increase(lockstep_fix_state_write_failures_total[5m])) > 0
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.cluster }}: the FIX translator at {{ $labels.instance }} cannot write its state"
          runbook: docs/reference/alerts.md#lockstepfixstatenotsaved

      - alert: LockstepNotScraped
        expr: |
          (group by (cluster) (last_over_time(up{job="lockstep"}[1d])) unless on (cluster) up{job="lockstep"})
          or absent(last_over_time(up{job="lockstep"}[1d]))
        for: 5m
        labels: { severity: page }
        annotations:
          summary: "Prometheus has no target for {{ or $labels.cluster \"the job lockstep\" }}, so no other alert can fire"
          runbook: docs/reference/alerts.md#lockstepnotscraped

  # Trading continues. These can wait for working hours.
  - name: lockstep-tickets
    rules:
      - alert: LockstepNodeDown
        expr: lockstep_up{job="lockstep"} == 0
        for: 2m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.cluster }}: the node at {{ $labels.instance }} is dead or frozen"
          runbook: docs/reference/alerts.md#lockstepnodedown

      - alert: LockstepNodeDiverged
        expr: max by (cluster) (lockstep_peers_diverged) > 0
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.cluster }}: a node has computed another state or other messages than its peers"
          runbook: docs/reference/alerts.md#lockstepnodediverged

      - alert: LockstepMonitorDown
        # This also finds a target that responds, but is not a monitor.
        expr: up{job="lockstep"} unless lockstep_up
        for: 2m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.cluster }}: the monitor at {{ $labels.instance }} cannot be scraped"
          runbook: docs/reference/alerts.md#lockstepmonitordown

      - alert: LockstepNodeUnhealthy
        # A node that crashes in every recovery is down only in some scrapes, and never reports an uptime.
        expr: |
          lockstep_node_unhealthy == 1
          or label_replace(lockstep_has_leader == 0 and lockstep_ready == 1, "reason", "no_leader", "", "")
          or label_replace(lockstep_ready{job="lockstep"} == 0 and max_over_time(lockstep_up[2m]) == 1, "reason", "not_ready", "", "")
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.cluster }}: {{ $labels.instance }} is unhealthy: {{ $labels.reason }}"
          runbook: docs/reference/alerts.md#lockstepnodeunhealthy

      - alert: LockstepNodeRestarting
        # An upgrade and its rollback are two restarts.
        expr: resets(lockstep_uptime_seconds[30m]) > 2
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.cluster }}: {{ $labels.instance }} has restarted {{ $value }} times in 30 minutes"
          runbook: docs/reference/alerts.md#lockstepnoderestarting

      - alert: LockstepFrequentElections
        # A rolling restart of five voters changes the leader at most five times.
        expr: max by (cluster) (increase(lockstep_leader_changes_total[15m])) > 6
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.cluster }}: the leader has changed {{ $value | printf \"%.0f\" }} times in 15 minutes"
          runbook: docs/reference/alerts.md#lockstepfrequentelections

      - alert: LockstepLeaderSlowLink
        expr: lockstep_leader_slow_link == 1
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.cluster }}: the leader {{ $labels.instance }} is behind a slow link, which delays every order"
          runbook: docs/reference/alerts.md#lockstepleaderslowlink

      - alert: LockstepReplicationLag
        expr: max by (cluster, peer) (lockstep_replication_lag_seconds) > 10
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.cluster }}: node {{ $labels.peer }} lags by {{ $value | humanizeDuration }}"
          runbook: docs/reference/alerts.md#lockstepreplicationlag

      - alert: LockstepStandbyNotReady
        expr: max by (cluster) (lockstep_standbys_ready and lockstep_serving == 1) == 0
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.cluster }}: no standby could take over"
          runbook: docs/reference/alerts.md#lockstepstandbynotready

      - alert: LockstepBackupLag
        expr: lockstep_backup_sequence < lockstep_applied_sequence offset 1m and lockstep_ready == 1
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.cluster }}: the continuous backup of {{ $labels.instance }} lags by more than a minute"
          runbook: docs/reference/alerts.md#lockstepbackuplag

      - alert: LockstepDiskLow
        expr: lockstep_disk_low == 1
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.cluster }}: {{ $labels.instance }} is running out of disk space"
          runbook: docs/reference/alerts.md#lockstepdisklow

      - alert: LockstepDamagedFiles
        expr: lockstep_damaged_files > 0 or increase(lockstep_repaired_files_total[1h]) > 0
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.cluster }}: {{ $labels.instance }} has found damaged or missing files"
          runbook: docs/reference/alerts.md#lockstepdamagedfiles

      - alert: LockstepSnapshotsFailing
        # Retries are at most 5 minutes apart. `for` exceeds the range, so one failure is not enough.
        expr: increase(lockstep_snapshot_failures_total[10m]) > 0
        for: 15m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.cluster }}: {{ $labels.instance }} cannot take snapshots"
          runbook: docs/reference/alerts.md#lockstepsnapshotsfailing

      - alert: LockstepPriceBandStuck
        expr: |
          lockstep_instruments_obstructed{cause=~"band_edge|no_reference_price"} > 0
          and ignoring (cause) lockstep_serving == 1
        for: 15m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.cluster }}: {{ $value }} instruments wait at their price band: {{ $labels.cause }}"
          runbook: docs/reference/alerts.md#locksteppricebandstuck

      - alert: LockstepCapacityHigh
        expr: |
          max by (cluster, capacity) (
            lockstep_capacity_used{capacity=~"open_orders|price_levels|positions"} / lockstep_capacity_limit
          ) > 0.8
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.cluster }}: {{ $labels.capacity }} is {{ $value | humanizePercentage }} full"
          runbook: docs/reference/alerts.md#lockstepcapacityhigh

      - alert: LockstepFeedDegraded
        expr: |
          (lockstep_feed_live == 0 and lockstep_feed_enabled == 1 and lockstep_has_leader == 1)
          or (lockstep_feed_lag_batches > 0 and delta(lockstep_feed_index[35s]) == 0)
          or increase(lockstep_feed_failures_total[6m]) > 0
          or increase(lockstep_feed_datagrams_dropped_total[6m]) > 0
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.cluster }}: the feed of {{ $labels.instance }} is not live, fails or drops datagrams"
          runbook: docs/reference/alerts.md#lockstepfeeddegraded

      - alert: LockstepHighLatency
        # Replace 0.05 s with your venue's objective. Below one request a second, the p99 is only the slowest request.
        # A commit takes one round trip to a quorum. The rule allows two, because the buckets overstate a latency by up to half.
        # The `or` supplies 0 for a node that reports no round trip.
        expr: |
          histogram_quantile(0.99, sum by (cluster, le) (rate(lockstep_order_latency_seconds_bucket{stage="total"}[5m])))
          > 0.05 + 2 * (
            max by (cluster) (clamp_max(lockstep_quorum_round_trip_seconds, 0.3) and lockstep_serving == 1)
            or 0 * group by (cluster) (lockstep_order_latency_seconds_count)
          )
          and sum by (cluster) (rate(lockstep_order_latency_seconds_count{stage="total"}[5m])) > 1
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.cluster }}: the p99 order latency is {{ $value | humanizeDuration }}"
          runbook: docs/reference/alerts.md#lockstephighlatency

      - alert: LockstepGatewayNodeUnreachable
        expr: lockstep_gateway_nodes_connected < lockstep_gateway_nodes
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.cluster }}: a node is unreachable from the gateway at {{ $labels.instance }}, or refuses its key"
          runbook: docs/reference/alerts.md#lockstepgatewaynodeunreachable

      - alert: LockstepGatewayDroppedClients
        expr: increase(lockstep_gateway_sessions_dropped_total[15m]) > 0
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.cluster }}: the gateway at {{ $labels.instance }} has disconnected clients: {{ $labels.reason }}"
          runbook: docs/reference/alerts.md#lockstepgatewaydroppedclients

      - alert: LockstepFixClientsMustReconcile
        expr: |
          sum by (cluster, instance) (increase(lockstep_fix_recovery_notices_total[15m])) > 0
          or sum by (cluster, instance) (increase(lockstep_fix_states_discarded_total[15m])) > 0
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.cluster }}: the FIX translator at {{ $labels.instance }} could not recover reports"
          runbook: docs/reference/alerts.md#lockstepfixclientsmustreconcile

      - alert: LockstepFixStillDraining
        expr: sum by (cluster, instance) (lockstep_fix_sessions unless lockstep_fix_sessions{draining=""}) > 0
        for: 25h
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.cluster }}: the FIX translator at {{ $labels.instance }} has sessions in an old process"
          runbook: docs/reference/alerts.md#lockstepfixstilldraining

      - alert: LockstepApiBadSignatures
        expr: increase(lockstep_trading_bad_signatures_total[5m]) > 100
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.cluster }}: the trading API at {{ $labels.instance }} gets many bad signatures"
          runbook: docs/reference/alerts.md#lockstepapibadsignatures

      - alert: LockstepApiLoginFailures
        expr: |
          increase(lockstep_trading_login_failures_total[2m]) > 5
          unless on (cluster) (lockstep_serving == 1 and lockstep_day_open == 0)
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.cluster }}: the trading API at {{ $labels.instance }} cannot log keys in"
          runbook: docs/reference/alerts.md#lockstepapiloginfailures

      - alert: LockstepApiClientsMustReconcile
        expr: increase(lockstep_trading_recoveries_total[15m]) > 0
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.cluster }}: the trading API at {{ $labels.instance }} has reported possible data loss"
          runbook: docs/reference/alerts.md#lockstepapiclientsmustreconcile

      - alert: LockstepApiHistoryRebuilt
        expr: |
          increase(lockstep_trading_history_rebuilds_total[15m]) > 0
          or (lockstep_trading_history_rebuilds_total > 0 unless lockstep_trading_history_rebuilds_total offset 15m)
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.cluster }}: the trading API at {{ $labels.instance }} has set a damaged history aside"
          runbook: docs/reference/alerts.md#lockstepapihistoryrebuilt

      - alert: LockstepApiKeysAway
        expr: count without (key) (lockstep_trading_key_away_seconds > 4 * 86400 < 7 * 86400) > 0
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.cluster }}: {{ $value }} keys of the trading API at {{ $labels.instance }} can soon get a gap in their history"
          runbook: docs/reference/alerts.md#lockstepapikeysaway

      - alert: LockstepApiHistoryGap
        expr: increase(lockstep_trading_history_gaps_total[15m]) > 0
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.cluster }}: the trading API at {{ $labels.instance }} has a gap in the history of a key"
          runbook: docs/reference/alerts.md#lockstepapihistorygap

      - alert: LockstepApiHistoryFull
        expr: increase(lockstep_trading_history_evictions_total[1h]) > 0
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.cluster }}: the trading API at {{ $labels.instance }} drops history early"
          runbook: docs/reference/alerts.md#lockstepapihistoryfull
