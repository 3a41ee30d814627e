services:
  etcd:
    deploy: {replicas: 3}
    # etcd does not time out its streams, so after a partition a member would wait minutes for TCP's backoff.
    sysctls: {net.ipv4.tcp_retries2: 5}
