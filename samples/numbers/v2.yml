# The same version with a health check: a task with no numbers left is unhealthy and is replaced.
services:
  numbers-api:
    image: numbers-api:1.0
    healthcheck:
      test: curl -f http://localhost/health
      interval: 1s
      timeout: 10s
      retries: 2
