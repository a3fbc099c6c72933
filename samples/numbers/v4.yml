# Makes rollbacks faster than updates: all six tasks at once. This change replaces no tasks.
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
      rollback_config:
        parallelism: 6
        monitor: 2s
