# For a fleet: every node runs both services, and its front end calls only its own API task.
services:
  numbers-api:
    image: numbers-api:2.0
    environment:
      TASK: "{{.Node.Hostname}}"
    deploy:
      mode: global
    x-skep:
      stay_on_disconnect: true
      traffic: local

  numbers-web:
    image: numbers-web:1.0
    environment:
      TASK: "{{.Node.Hostname}}"
    ports:
      - target: 80
        published: ${NUMBERS_PORT:-8081}
        mode: host
    deploy:
      mode: global
    x-skep:
      stay_on_disconnect: true
