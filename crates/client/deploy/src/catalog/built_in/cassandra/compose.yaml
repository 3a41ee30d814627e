# UNTESTED: this template follows Cassandra's manual, and has never been run.
services:
  cassandra:
    build: .
    networks:
      default: {aliases: ["${COMPOSE_PROJECT_NAME}"]}
    volumes: [data:/var/lib/cassandra]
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
      backup: ${BACKUP}

volumes:
  data:

# Services that bind the add-on get this URL.
x-gantry:
  url: "cassandra://${COMPOSE_PROJECT_NAME}:9042"
