# Three nodes, a gateway, the JSON feed with the trading API, and a console for each node, on one host (docs/how-to/containers.md).
name: lockstep

x-lockstep: &lockstep
  image: lockstep
  pull_policy: never
  # A killed node's companion process resets its connections. It would die with the node if that were process 1.
  init: true
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  restart: unless-stopped

x-node: &node
  <<: *lockstep
  command: [serve]
  stop_grace_period: 5m
  # No `ulimits`: with any, Podman raises others too, and refuses to start where the host's limits are lower.

x-console: &console
  <<: *lockstep
  command:
    - monitor
    - --listen=0.0.0.0:9190
    - --token-file=monitor.token
    - --upstream=10.203.0.11:9100,10.203.0.12:9100,10.203.0.13:9100
    - --console=1=http://localhost:9190/,2=http://localhost:9191/,3=http://localhost:9192/

# A node shares its /dev/shm with its console, which reads the metrics there and keeps it mounted while the node restarts.
# Podman takes `size=` for a disk quota, and refuses it.
x-shm: &shm
  driver_opts: { type: tmpfs, device: tmpfs, o: "mode=1777" }

services:
  # Run once. It gives each service a volume with only its own configuration and keys.
  setup:
    image: lockstep
    pull_policy: never
    profiles: [setup]
    user: "0:0"
    network_mode: none
    working_dir: /tmp
    entrypoint: [sh, -euc]
    command:
      - |
        if [ -e /volumes/node-1/venue.toml ]; then echo "the volumes already have a venue" >&2; exit 1; fi
        lockstep init --preset continuous --hosts 10.203.0.11,10.203.0.12,10.203.0.13 --gateways 10.203.0.20 \
          --set feed.listen=0.0.0.0:9100
        umask 077
        od -An -N32 -tx1 /dev/urandom | tr -d ' \n' | tee node-1/monitor.token node-2/monitor.token > node-3/monitor.token
        mkdir feed
        mv gateway-1/trading.key feed
        rm gateway-1/trading.toml
        # The port is published only on the host's loopback address.
        printf '%s\n' 'listen = "0.0.0.0:9181"' 'behind_proxy = true' 'gateways = ["10.203.0.20:9002"]' \
          'metrics_listen = "10.203.0.21:9490"' > feed/trading.toml
        cp -a node-1 node-2 node-3 gateway-1 feed /volumes
        chown -R 10001:10001 /volumes/*
    volumes:
      - node-1:/volumes/node-1
      - node-2:/volumes/node-2
      - node-3:/volumes/node-3
      - gateway-1:/volumes/gateway-1
      - feed:/volumes/feed

  node-1:
    <<: *node
    networks: { default: { ipv4_address: 10.203.0.11 } }
    # `lockstep admin issue-key` needs the feed's master key, and checks it against the feed's metrics.
    volumes: ["node-1:/venue", "shm-1:/dev/shm:nocopy", "feed:/etc/lockstep-feed:ro,nocopy"]
  node-2:
    <<: *node
    networks: { default: { ipv4_address: 10.203.0.12 } }
    volumes: ["node-2:/venue", "shm-2:/dev/shm:nocopy"]
  node-3:
    <<: *node
    networks: { default: { ipv4_address: 10.203.0.13 } }
    volumes: ["node-3:/venue", "shm-3:/dev/shm:nocopy"]

  gateway:
    <<: *node
    command: [gateway]
    networks: { default: { ipv4_address: 10.203.0.20 } }
    ports: ["127.0.0.1:9002:9002"]
    volumes: ["gateway-1:/venue"]

  feed:
    <<: *node
    command:
      - feed
      - --listen=0.0.0.0:9180
      - --upstream=10.203.0.11:9100,10.203.0.12:9100,10.203.0.13:9100
      - --state-file=feed.state
      - --trading-api=trading.toml
    networks: { default: { ipv4_address: 10.203.0.21 } }
    ports: ["127.0.0.1:9180:9180", "127.0.0.1:9181:9181"]
    volumes: ["feed:/venue"]

  console-1:
    <<: *console
    ports: ["127.0.0.1:9190:9190"]
    volumes: ["node-1:/venue:ro", "shm-1:/dev/shm:ro,nocopy"]
  console-2:
    <<: *console
    ports: ["127.0.0.1:9191:9190"]
    volumes: ["node-2:/venue:ro", "shm-2:/dev/shm:ro,nocopy"]
  console-3:
    <<: *console
    ports: ["127.0.0.1:9192:9190"]
    volumes: ["node-3:/venue:ro", "shm-3:/dev/shm:ro,nocopy"]

networks:
  default:
    ipam:
      config: [{ subnet: 10.203.0.0/24, ip_range: 10.203.0.128/25 }]

volumes:
  node-1:
  node-2:
  node-3:
  gateway-1:
  feed:
  shm-1: *shm
  shm-2: *shm
  shm-3: *shm
