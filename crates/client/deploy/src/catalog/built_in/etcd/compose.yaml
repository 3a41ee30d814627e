services:
  etcd:
    build: .
    networks:
      default: {aliases: ["${COMPOSE_PROJECT_NAME}"]}
    volumes: [data:/data]
    secrets:
      - {source: password, target: /run/gantry/env/PASSWORD}
    healthcheck: {test: [CMD, member, health], interval: 2s, timeout: 5s, start_period: 5m, start_interval: 1s}
    x-gantry:
      stateful:
        after-bootstrap: member enable-auth
        before-join: member add
        after-leave: member remove
      backup: ${BACKUP}

volumes:
  data:

secrets:
  password: {external: true, name: "${COMPOSE_PROJECT_NAME}_password", x-gantry: {generate: true}}

# Services that bind the add-on get this URL.
x-gantry:
  url: "http://root:{password}@${COMPOSE_PROJECT_NAME}:2379"
