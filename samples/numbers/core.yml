# Shared by all versions: six API tasks that generate numbers, and a web task on every node that
# shows them. The web port is published in host mode, not through the ingress network.
services:
  numbers-api:
    environment:
      TASK: "{{.Task.Name}}"
    deploy:
      replicas: 6
      restart_policy:
        delay: 1s

  numbers-web:
    image: numbers-web:1.0
    environment:
      TASK: "{{.Task.Name}}"
    ports:
      - target: 80
        published: ${NUMBERS_PORT:-8081}
        mode: host
    deploy:
      mode: global
