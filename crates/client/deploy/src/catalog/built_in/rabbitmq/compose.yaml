services:
  rabbitmq:
    build: .
    init: true
    networks:
      default: {aliases: ["${COMPOSE_PROJECT_NAME}"]}
    volumes: [data:/data]
    secrets:
      - {source: password, target: /run/gantry/env/PASSWORD}
      - {source: internal, target: /run/gantry/env/INTERNAL_PASSWORD}
    stop_grace_period: 1m
    healthcheck: {test: [CMD, member, health], interval: 2s, timeout: 5s, start_period: 10m, start_interval: 1s}
    x-gantry:
      stateful:
        bootstrap: ordered
        after-leave: member remove
      backup: ${BACKUP}

volumes:
  data:

secrets:
  password: {external: true, name: "${COMPOSE_PROJECT_NAME}_password", x-gantry: {generate: true}}
  internal: {external: true, name: "${COMPOSE_PROJECT_NAME}_internal", x-gantry: {generate: true}}

# Services that bind the add-on get this URL.
x-gantry:
  url: "amqp://app:{password}@${COMPOSE_PROJECT_NAME}:5672/%2F"
