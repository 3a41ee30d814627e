name: batch
services:
  redis: {image: "redis:7", healthcheck: {test: redis-cli ping, interval: 500ms, retries: 60}}
  fill:
    image: redis:7
    command: sh -c 'for i in 1 2 3 4 5 6; do redis-cli -h redis rpush todo $$i; done'
    restart: "no"
    depends_on: {redis: {condition: service_healthy}}
  worker:
    image: redis:7
    command: sh -c 'while id=$$(redis-cli -h redis lpop todo) && [ -n "$$id" ]; do redis-cli -h redis incrby sum $$id; done'
    deploy: {replicas: 3, restart_policy: {condition: none}}
    depends_on: {fill: {condition: service_completed_successfully}}
  report:
    image: python:3
    command: |
      python3 -c 'import redis, flask; app = flask.Flask("report"); app.route("/")(lambda: b"sum " + redis.Redis("redis").get("sum")); app.run("0.0.0.0", 80)'
    ports: ["8080:80"]
    depends_on: {worker: {condition: service_completed_successfully}}
