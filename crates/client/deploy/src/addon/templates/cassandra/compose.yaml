# UNTESTED: this template follows Cassandra's manual, and has never been run.
x-template:
  description: Cassandra, a wide-column database (untested, and without authentication)
  parameters:
    - {name: ha, type: boolean, default: false, description: "Run several members, to survive the loss of a node"}

services:
  cassandra:
    build: .
    networks:
      default: {aliases: ["${COMPOSE_PROJECT_NAME}"]}
    volumes: [data:/var/lib/cassandra]
    mem_limit: ${memory:-0}
    configs:
      - {source: member, target: /usr/local/bin/member, mode: 0555}
    environment: {CASSANDRA_CLUSTER_NAME: "${COMPOSE_PROJECT_NAME}"}
    pre_stop:
      - command: [nodetool, drain]
    stop_grace_period: 5m
    healthcheck: {test: [CMD, member, health], interval: 15s, timeout: 30s, start_period: 24h, start_interval: 10s}
    x-gantry:
      stateful:
        bootstrap: ordered
        before-leave: nodetool decommission
        hook-timeout: 24h
      plans:
        repair:
          timeout: 24h
          phases:
            - steps: [{run: nodetool repair --partitioner-range}]
        cleanup:
          timeout: 24h
          phases:
            - steps: [{run: nodetool cleanup}]
      backup: ${backup}

configs:
  member: {file: member}

# Services that bind the add-on get this URL.
x-gantry:
  url: "cassandra://${COMPOSE_PROJECT_NAME}:9042"
