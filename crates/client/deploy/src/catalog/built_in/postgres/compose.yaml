services:
  postgres:
    build: {context: ., target: postgres}
    networks:
      default: {aliases: ["${COMPOSE_PROJECT_NAME}"]}
    volumes: [data:/data]
    secrets:
      - {source: password, target: /run/gantry/env/PASSWORD}
      - {source: internal, target: /run/gantry/env/INTERNAL_PASSWORD}
    shm_size: 256m
    # After SIGTERM, PostgreSQL would wait for its clients to disconnect.
    stop_signal: SIGINT
    stop_grace_period: 2m
    healthcheck: {test: [CMD, member, health], interval: 2s, timeout: 5s, start_period: 1h, start_interval: 500ms}
    x-gantry:
      stateful: true
      backup:
        enabled: ${BACKUP}
        command: pg_dump --format custom --compress 0 app
        restore-command: member restore

volumes:
  data:

secrets:
  password: {external: true, name: "${COMPOSE_PROJECT_NAME}_password", x-gantry: {generate: true}}
  internal: {external: true, name: "${COMPOSE_PROJECT_NAME}_internal", x-gantry: {generate: true}}

# Services that bind the add-on get this URL.
x-gantry:
  url: "postgresql://app:{password}@${COMPOSE_PROJECT_NAME}-primary:5432/app"
