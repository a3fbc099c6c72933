# Three cache tasks, replaced one at a time when the version changes.
services:
  cache:
    image: cache:${CACHE_RELEASE:-1.0}
    ports:
      - "${CACHE_PORT:-7070}:7070"
    environment:
      TASK: "{{.Task.Name}}"
    deploy:
      replicas: 3
      update_config:
        parallelism: 1
        monitor: 1s
