# What all templates have. Both logins are always valid. Clients get one of them, and a rotation moves them to the
# other.
volumes:
  data:

secrets:
  login1: {external: true, name: "${COMPOSE_PROJECT_NAME}_login1", x-gantry: {generate: true}}
  login2: {external: true, name: "${COMPOSE_PROJECT_NAME}_login2", x-gantry: {generate: true}}
  internal: {external: true, name: "${COMPOSE_PROJECT_NAME}_internal", x-gantry: {generate: true}}
