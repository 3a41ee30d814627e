name: shop
services:
  db:
    image: postgres:15
    environment:
      POSTGRES_USER: shop
      POSTGRES_PASSWORD_FILE: /run/secrets/db_password
    secrets: [db_password]
    volumes:
      - db:/var/lib/postgresql/data
      - ./schema.sql:/docker-entrypoint-initdb.d/schema.sql:ro
    shm_size: 128m
    healthcheck:
      test: ["CMD-SHELL", "pg_isready -h db -U shop"]
      interval: 500ms
      retries: 60
  queue:
    image: redis:7
    command: redis-server --appendonly yes --protected-mode no
    volumes: [queue:/data]
    healthcheck:
      test: ["CMD", "redis-cli", "ping"]
      interval: 500ms
      retries: 60
  web: &app
    build: .
    image: shop-app
    environment: &env
      DATABASE: host=db user=shop dbname=shop
      REDIS: queue
    secrets: [db_password]
    depends_on: &needs
      db: {condition: service_healthy}
      queue: {condition: service_healthy}
    deploy: {replicas: 2}
  worker:
    <<: *app
    command: python3 worker.py
    deploy: {replicas: 1}
  proxy:
    image: nginx:1
    ports: ["8080:80"]
    volumes: ["./nginx.conf:/etc/nginx/conf.d/default.conf:ro"]
    depends_on: [web]
    restart: unless-stopped
volumes:
  db:
  queue:
secrets:
  db_password: {file: ./password.txt}
