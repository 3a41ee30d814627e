services:
  valkey:
    build: .
    networks:
      default: {aliases: ["${COMPOSE_PROJECT_NAME}"]}
    volumes: [data:/data]
    secrets:
      - {source: password, target: /run/gantry/env/PASSWORD}
      - {source: internal, target: /run/gantry/env/INTERNAL_PASSWORD}
    stop_grace_period: 1m
    healthcheck: {test: [CMD, member, health], interval: 1s, timeout: 5s, start_period: 30m, start_interval: 500ms}
    x-gantry:
      stateful: true
      backup: ${BACKUP}

volumes:
  data:

secrets:
  password: {external: true, name: "${COMPOSE_PROJECT_NAME}_password", x-gantry: {generate: true}}
  internal: {external: true, name: "${COMPOSE_PROJECT_NAME}_internal", x-gantry: {generate: true}}

# Services that bind the add-on get this URL.
x-gantry:
  url: "redis://default:{password}@${COMPOSE_PROJECT_NAME}-primary:6379"
