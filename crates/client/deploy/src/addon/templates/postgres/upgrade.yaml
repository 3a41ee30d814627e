# The previous version's pg_dumpall writes both dumps, and the new version loads them.
services:
  # The dry run. If it fails, the database is left alone.
  upgrade-check:
    build: {context: ., args: {VERSION: "${version}", PGVECTOR: "${pgvector}", POSTGIS: "${postgis}"}}
    command: [member, check-upgrade]
    restart: "no"
    environment: {SETTINGS: "${settings}"}
    volumes: [upgrade-check:/data]
    extends: {file: common.yaml, service: postgres}
    secrets:
      - {source: login1, target: /run/gantry/env/PASSWORD1}
      - {source: login2, target: /run/gantry/env/PASSWORD2}
      - {source: internal, target: /run/gantry/env/INTERNAL_PASSWORD}
    pre_start:
      - {image: "${PREVIOUS_IMAGE}", command: [member, dump-schema, "${COMPOSE_PROJECT_NAME}-primary"]}

  postgres:
    depends_on: {upgrade-check: {condition: service_completed_successfully}}
    pre_start:
      - {image: "${PREVIOUS_IMAGE}", command: [member, dump, "${version}"], per_replica: true}
    x-gantry:
      # Members of different versions cannot replicate.
      stateful: {max-unavailable: 3}

volumes:
  upgrade-check:
    labels: {gantry.cache: "true"}
