services:
  valkey:
    deploy: {replicas: 2}
    environment: {SENTINELS: sentinel-1 sentinel-2 sentinel-3}
    pre_stop:
      - command: [member, step-down]

  # The Sentinels choose the primary. Clients only need its DNS name.
  sentinel:
    build: {context: ., args: {VERSION: "${version}"}}
    command: [member, run-sentinel]
    deploy: {replicas: 3}
    environment: {SENTINELS: sentinel-1 sentinel-2 sentinel-3}
    volumes: [sentinel:/data]
    configs:
      - {source: member, target: /usr/local/bin/member, mode: 0555}
    secrets:
      - {source: internal, target: /run/gantry/env/INTERNAL_PASSWORD}
    healthcheck: {test: [CMD, member, health-sentinel], interval: 2s, start_period: 5m, start_interval: 500ms}
    x-gantry:
      stateful: true
      backup: ${backup}

volumes:
  sentinel:
