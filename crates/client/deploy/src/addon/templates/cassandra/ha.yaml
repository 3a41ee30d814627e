services:
  cassandra:
    deploy: {replicas: 3}
