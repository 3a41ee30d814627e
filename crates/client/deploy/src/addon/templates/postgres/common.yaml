# The program `member`. The other services that run it extend this file.
services:
  postgres:
    configs:
      - {source: member, target: /usr/local/bin/member, mode: 0555}
      - {source: main, target: /usr/local/lib/member/main.py}
      - {source: server, target: /usr/local/lib/member/server.py}
      - {source: patroni_member, target: /usr/local/lib/member/patroni_member.py}
      - {source: archive, target: /usr/local/lib/member/archive.py}
      - {source: transfer, target: /usr/local/lib/member/transfer.py}

configs:
  member: {file: member}
  main: {file: main.py}
  server: {file: server.py}
  patroni_member: {file: patroni_member.py}
  archive: {file: archive.py}
  transfer: {file: transfer.py}
