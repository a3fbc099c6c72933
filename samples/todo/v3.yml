# An external config tells the web service to use the new database service. The connection string
# is still missing, so the web service responds with 503 and names the setting.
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
    deploy:
      replicas: 2
      resources:
        limits:
          cpus: "0.50"
          memory: 64M

  todo-db:
    image: todo-db:1.0
    volumes:
      - /data
    deploy:
      resources:
        limits:
          cpus: "0.50"
          memory: 64M

configs:
  todo-config:
    external: true
