x-template:
  description: etcd, a consistent key-value store
  parameters:
    - {name: ha, type: boolean, default: false, description: "Run several members, to survive the loss of a node"}

services:
  etcd:
    build: .
    init: true
    networks:
      default: {aliases: ["${COMPOSE_PROJECT_NAME}"]}
    volumes: [data:/data]
    mem_limit: ${memory:-0}
    configs:
      - {source: member, target: /usr/local/bin/member, mode: 0555}
    secrets:
      - {source: login1, target: /run/gantry/env/PASSWORD1}
      - {source: login2, target: /run/gantry/env/PASSWORD2}
      - {source: internal, target: /run/gantry/env/INTERNAL_PASSWORD}
    healthcheck: {test: [CMD, member, health], interval: 2s, timeout: 5s, start_period: 5m, start_interval: 1s}
    x-gantry:
      stateful:
        after-bootstrap: member set-logins
        before-join: member add
        after-leave: member remove
      plans:
        set-logins: member set-logins
      backup: ${backup}

configs:
  member: {file: member}

# Services that bind the add-on get these.
x-gantry:
  user: ${USER}
  password: "{login${login}}"
  url: "http://${USER}:{login${login}}@${COMPOSE_PROJECT_NAME}:2379"
