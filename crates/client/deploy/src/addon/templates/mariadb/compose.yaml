x-template:
  description: MariaDB, a relational database for MySQL clients
  parameters:
    - {name: settings, default: "", description: "Server options as NAME=VALUE, separated by semicolons"}

services:
  mariadb:
    build: .
    networks:
      default: {aliases: ["${COMPOSE_PROJECT_NAME}"]}
    volumes: [data:/data]
    mem_limit: ${memory:-0}
    configs:
      - {source: member, target: /usr/local/bin/member, mode: 0555}
    secrets:
      - {source: login1, target: /run/gantry/env/PASSWORD1}
      - {source: login2, target: /run/gantry/env/PASSWORD2}
    environment: {SETTINGS: "${settings}"}
    stop_grace_period: 2m
    healthcheck: {test: [CMD, member, health], interval: 2s, timeout: 5s, start_period: 1h, start_interval: 500ms}
    x-gantry:
      stateful: true
      plans:
        set-logins: member set-logins
      backup:
        enabled: ${backup}
        command: member dump
        restore-command: member restore
        timeout: 24h

configs:
  member: {file: member}

# Services that bind the add-on get these.
x-gantry:
  user: app
  password: "{login${login}}"
  url: "mysql://app:{login${login}}@${COMPOSE_PROJECT_NAME}-primary:3306/app"
