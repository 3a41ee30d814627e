x-template:
  description: Valkey, a key-value store for Redis clients
  parameters:
    - {name: version, type: choice, options: ["8", "9"], default: "8", description: "The major version. 9 is from Debian's testing release"}
    - {name: ha, type: boolean, default: false, description: "Run several members, to survive the loss of a node"}
    - {name: settings, default: "", description: "Settings of valkey.conf as NAME=VALUE, separated by semicolons"}

services:
  valkey:
    build: {context: ., args: {VERSION: "${version}"}}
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
    environment: {SETTINGS: "${settings}"}
    stop_grace_period: 1m
    healthcheck: {test: [CMD, member, health], interval: 1s, timeout: 5s, start_period: 30m, start_interval: 500ms}
    x-gantry:
      stateful: true
      plans:
        set-logins: member set-logins
      backup: ${backup}

configs:
  member: {file: member}

# Services that bind the add-on get these.
x-gantry:
  user: default
  password: "{login${login}}"
  url: "redis://default:{login${login}}@${COMPOSE_PROJECT_NAME}-primary:6379"
