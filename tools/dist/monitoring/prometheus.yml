# An example for three voters and a standby (docs/how-to/monitoring.md). Paths are relative to this file.
global:
  scrape_interval: 5s
  evaluation_interval: 5s

rule_files:
  - alerts.yml

scrape_configs:
  # The rules and the dashboard rely on this job name and on the label `cluster`.
  - job_name: lockstep
    authorization:
      credentials_file: lockstep.token
    static_configs:
      # One entry for each cluster or single node. List the monitor of every node, including standbys.
      - labels:
          cluster: production
        targets:
          - 10.0.0.1:9190
          - 10.0.0.2:9190
          - 10.0.0.3:9190
          - 10.0.1.1:9190

  # The monitor of every gateway, with the label of its cluster. Remove this job if there is none.
  - job_name: lockstep-gateway
    authorization:
      credentials_file: lockstep.token
    static_configs:
      - labels:
          cluster: production
        targets:
          - 10.0.0.1:9290

  # `metrics_listen` of every FIX translator, with the label of its cluster. Remove this job if there is none.
  - job_name: lockstep-fix
    static_configs:
      - labels:
          cluster: production
        targets:
          - 10.0.0.1:9390

  # `metrics_listen` of every trading API, with the label of its cluster. Remove this job if there is none.
  - job_name: lockstep-trading
    static_configs:
      - labels:
          cluster: production
        targets:
          - 10.0.0.1:9490
