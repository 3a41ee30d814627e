services:
  storage:
    image: redis:7
    command: !reset null
    healthcheck: {test: redis-cli ping, interval: 500ms, retries: 60}
