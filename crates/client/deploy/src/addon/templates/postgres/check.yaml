services:
  check:
    image: ${PREVIOUS_IMAGE}
    command: [member, check-settings]
    restart: "no"
    environment: {SETTINGS: "${settings}"}
    extends: {file: common.yaml, service: postgres}

  postgres:
    depends_on: {check: {condition: service_completed_successfully}}
