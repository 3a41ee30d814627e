services:
  postgres:
    deploy: {replicas: 3}
    networks:
      coordination:
    stop_signal: SIGTERM
    # Otherwise pg_rewind and pg_basebackup wait two hours for a primary that has vanished.
    sysctls: {net.ipv4.tcp_keepalive_time: 10, net.ipv4.tcp_keepalive_intvl: 5, net.ipv4.tcp_keepalive_probes: 3}
    environment: {HA: "true", FAST_FAILOVER: "${fast_failover}", PGCONNECT_TIMEOUT: 10}
    healthcheck: {interval: 500ms, retries: 6}
    depends_on: {etcd: {condition: service_healthy}}
    x-gantry:
      stateful: {fast-failover: "${fast_failover}"}

  # Patroni elects the primary here. Applications cannot reach this network.
  etcd:
    build: ../etcd
    deploy: {replicas: 3}
    networks: [coordination]
    volumes: [etcd:/data]
    # etcd does not time out its streams, so after a partition a member would wait minutes for TCP's backoff.
    sysctls: {net.ipv4.tcp_retries2: 5}
    configs:
      - {source: etcd-member, target: /usr/local/bin/member, mode: 0555}
    healthcheck: {test: [CMD, member, health], interval: 2s, timeout: 5s, start_period: 5m, start_interval: 1s}
    x-gantry:
      stateful:
        before-join: member add
        after-leave: member remove
        fast-failover: ${fast_failover}
      # The recovery of a lost cluster starts an application only if all of its volumes have backups.
      backup: {enabled: "${backup}", max-shrink: 100%}

networks:
  coordination: {internal: true}

volumes:
  etcd:

configs:
  etcd-member: {file: ../etcd/member}
