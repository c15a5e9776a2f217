# Three servers on one machine, for development. There is no TLS or authentication, so the ports are
# published only on the loopback address. See docs/operating/INSTALL.md.
name: kvctl

x-server: &server
  build:
    context: ../../..
    dockerfile: examples/deploy/Dockerfile
  environment:
    KVCTL_CONFIG: /etc/kvctl/cluster.toml
  configs:
    - source: cluster
      target: /etc/kvctl/cluster.toml
  healthcheck:
    # A linearizable read succeeds only if the cluster has a quorum.
    test: [CMD, kvctl, --endpoints, "127.0.0.1:10000", show, health/]
    interval: 5s
    timeout: 10s
    start_period: 1m
  restart: unless-stopped
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  ulimits:
    nofile: 16384

services:
  s1:
    <<: *server
    command: [serve, --id, s1, --insecure]
    ports: ["127.0.0.1:2379:2379"]
    volumes: ["s1:/var/lib/kvctl"]
  s2:
    <<: *server
    command: [serve, --id, s2, --insecure]
    ports: ["127.0.0.1:22379:2379"]
    volumes: ["s2:/var/lib/kvctl"]
  s3:
    <<: *server
    command: [serve, --id, s3, --insecure]
    ports: ["127.0.0.1:32379:2379"]
    volumes: ["s3:/var/lib/kvctl"]

configs:
  cluster:
    file: cluster.toml

volumes:
  s1:
  s2:
  s3:
