name: ci
x-logging: &logging {driver: json-file, options: {max-size: 1m, max-file: "2"}}
services:
  queue: {image: "redis:7", logging: *logging}
  runner:
    image: python:3
    command: python3 -u /app/runner.py
    volumes: ["./runner.py:/app/runner.py:ro", "cache:/cache"]
    tmpfs: ["/work:exec,size=64m"]
    privileged: true
    init: true
    stop_grace_period: 1s
    ulimits: {nofile: {soft: 4096, hard: 8192}}
    depends_on: [queue]
    # It exits if the queue does not listen yet.
    restart: on-failure
    deploy: {replicas: 2}
    logging: *logging
  server:
    image: python:3
    command: ["python3", "/app/server.py"]
    volumes: ["./server.py:/app/server.py:ro"]
    ports: ["8080:80"]
    depends_on: [queue]
volumes: {cache: {}}
