# A deliberate typo: "1O0" contains the letter O. The new tasks never become healthy, so the swarm
# rolls back to v4 automatically.
services:
  numbers-api:
    image: numbers-api:2.0
    environment:
      NUMBERS_MAX: "1O0"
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
