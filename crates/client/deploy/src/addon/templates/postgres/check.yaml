services:
  check:
    image: ${PREVIOUS_IMAGE}
    command: [member, check-settings]
    restart: "no"
    environment: {SETTINGS: "${settings}"}
    configs:
      - {source: member, target: /usr/local/bin/member, mode: 0555}
      - {source: main, target: /usr/local/lib/member/main.py}
      - {source: server, target: /usr/local/lib/member/server.py}
      - {source: patroni_member, target: /usr/local/lib/member/patroni_member.py}
      - {source: archive, target: /usr/local/lib/member/archive.py}
      - {source: transfer, target: /usr/local/lib/member/transfer.py}

  postgres:
    depends_on: {check: {condition: service_completed_successfully}}
