# Returns to the data that the last upgrade has kept.
services:
  postgres:
    environment: {DOWNGRADE: "true"}
    x-gantry:
      stateful: {max-unavailable: 3}
