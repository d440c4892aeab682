# The unit tests of alerts.yml that cover a day or more. promtool evaluates every rule at every step, and takes the step
# from the file, so at the 15 s of alerts_test.yml each of these would take a minute.
rule_files: [alerts.yml]
evaluation_interval: 4m

tests:
  - name: LockstepFixStillDraining
    interval: 4m
    input_series:
      - { series: 'lockstep_fix_sessions{cluster="bad",instance="bad-1",job="lockstep-fix",draining="7"}', values: 1x400 }
      - { series: 'lockstep_fix_sessions{cluster="overnight",instance="overnight-1",job="lockstep-fix",draining="7"}', values: 1x300 }
      - { series: 'lockstep_fix_sessions{cluster="serving",instance="serving-1",job="lockstep-fix"}', values: 1x400 }
    promql_expr_test:
      - expr: group by (cluster) (max_over_time(ALERTS{alertname="LockstepFixStillDraining",alertstate="firing"}[1h]))
        eval_time: 26h
        exp_samples:
          - { labels: '{cluster="bad"}', value: 1 }
