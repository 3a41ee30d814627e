services:
  rabbitmq:
    deploy: {replicas: 3}
