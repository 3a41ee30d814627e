services:
  postgres:
    build: {target: patroni}
    deploy: {replicas: 3}
    networks:
      coordination:
    stop_signal: SIGTERM
    # Otherwise pg_rewind and pg_basebackup wait two hours for a primary that has vanished.
    sysctls: {net.ipv4.tcp_keepalive_time: 10, net.ipv4.tcp_keepalive_intvl: 5, net.ipv4.tcp_keepalive_probes: 3}
    environment: {PGCONNECT_TIMEOUT: 10}
    healthcheck: {test: [CMD, member, health-patroni], interval: 500ms, retries: 6}

  # Patroni elects the primary here. Applications cannot reach this network.
  etcd:
    build: etcd
    deploy: {replicas: 3}
    networks: [coordination]
    volumes: [etcd:/data]
    healthcheck: {test: [CMD, member, health], interval: 2s, timeout: 5s, start_period: 5m, start_interval: 1s}
    x-gantry:
      stateful:
        before-join: member add
        after-leave: member remove

networks:
  coordination: {internal: true}

volumes:
  etcd:
