# A new version of the database, with the same volume: the items are still there.
services:
  web:
    image: todo-web:1.0
    ports:
      - "${TODO_PORT:-8080}:80"
    environment:
      TASK: "{{.Task.Name}}"
    configs:
      - source: todo-config
        target: /app/config/config.json
    secrets:
      - source: todo-secrets
        target: /app/config/secrets.json
    deploy:
      replicas: 2
      resources:
        limits:
          cpus: "0.50"
          memory: 64M

  todo-db:
    image: todo-db:2.0
    secrets:
      - source: todo-secrets
        target: /app/config/secrets.json
    volumes:
      - todo-db-data:/data
    deploy:
      placement:
        constraints:
          - node.labels.storage == raid
      resources:
        limits:
          cpus: "0.50"
          memory: 64M

configs:
  todo-config:
    external: true

secrets:
  todo-secrets:
    file: ./secrets.json

volumes:
  todo-db-data:
