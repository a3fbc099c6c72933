# Version 2.0 fixes the bug. The update runs in two batches of three tasks, and rolls back if a
# task fails.
services:
  numbers-api:
    image: numbers-api:2.0
    healthcheck:
      test: curl -f http://localhost/health
      interval: 1s
      timeout: 10s
      retries: 2
    deploy:
      update_config:
        parallelism: 3
        monitor: 2s
        failure_action: rollback
