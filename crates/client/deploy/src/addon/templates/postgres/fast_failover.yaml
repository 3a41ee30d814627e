services:
  etcd:
    # The lost node may also have etcd's leader.
    environment: {HEARTBEAT_MILLISECONDS: 100}
