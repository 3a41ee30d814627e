x-template:
  description: PostgreSQL, a relational database
  parameters:
    - {name: version, type: choice, options: ["17", "18"], default: "17", description: "The major version. 18 is from Debian's testing release"}
    - {name: ha, type: boolean, default: false, description: "Run several members, to survive the loss of a node"}
    - {name: fast_failover, type: boolean, default: false, requires: ha, description: "With ha, fail over as soon as Gantry finds a node lost"}
    - {name: backup_days, type: integer, default: 7, description: "With backup, how many days a restore can go back at least"}
    - {name: pgvector, type: boolean, default: false, description: Install the extension vector}
    - {name: postgis, type: boolean, default: false, description: Install the extension postgis}
    - {name: settings, default: "", description: "Settings of postgresql.conf as NAME=VALUE, separated by semicolons"}

services:
  postgres:
    build: {context: ., args: {VERSION: "${version}", PGVECTOR: "${pgvector}", POSTGIS: "${postgis}"}}
    init: true
    networks:
      default: {aliases: ["${COMPOSE_PROJECT_NAME}"]}
    volumes: [data:/data]
    mem_limit: ${memory:-0}
    secrets:
      - {source: login1, target: /run/gantry/env/PASSWORD1}
      - {source: login2, target: /run/gantry/env/PASSWORD2}
      - {source: internal, target: /run/gantry/env/INTERNAL_PASSWORD}
    environment:
      BACKUP: ${WANTS_BACKUP:-${backup}}
      BACKUP_DAYS: ${backup_days}
      MEMORY_LIMIT: ${memory}
      SETTINGS: ${settings}
    shm_size: 256m
    pre_stop:
      - command: [member, mark]
    # After SIGTERM, PostgreSQL would wait for its clients to disconnect.
    stop_signal: SIGINT
    stop_grace_period: 2m
    healthcheck: {test: [CMD, member, health], interval: 2s, timeout: 5s, start_period: 24h, start_interval: 500ms}
    x-gantry:
      stateful: true
      plans:
        set-logins: member set-logins
      backup:
        enabled: ${backup}
        archive: true
        command: member backup
        restore-command: member restore
        keep-last: 10
        keep-daily: ${backup_days}
        timeout: 24h

# Services that bind the add-on get these.
x-gantry:
  user: ${USER}
  password: "{login${login}}"
  url: "postgresql://${USER}:{login${login}}@${COMPOSE_PROJECT_NAME}-primary:5432/app"
