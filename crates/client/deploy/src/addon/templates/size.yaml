volumes:
  data:
    driver_opts: {filesystem: btrfs, size: "${size}"}
