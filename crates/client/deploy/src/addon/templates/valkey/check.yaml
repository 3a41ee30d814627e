services:
  check:
    image: ${PREVIOUS_IMAGE}
    command: [member, check-settings]
    restart: "no"
    environment: {SETTINGS: "${settings}"}
    configs:
      - {source: member, target: /usr/local/bin/member, mode: 0555}

  valkey:
    depends_on: {check: {condition: service_completed_successfully}}
