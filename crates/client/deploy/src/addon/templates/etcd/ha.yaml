services:
  etcd:
    deploy: {replicas: 3}
