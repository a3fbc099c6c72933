# Three tasks behind one port. Each page shows the name of the task that served it.
services:
  web:
    image: web-alb:1.0
    ports:
      - "${WEB_PORT:-8083}:80"
    environment:
      TASK: "{{.Task.Name}}"
      NODE: "{{.Node.Hostname}}"
    deploy:
      replicas: 3
