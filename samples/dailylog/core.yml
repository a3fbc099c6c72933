# A front end, a back end and a database. A second compose file defines their networks.
services:
  web:
    image: dailylog-web:1.0
    ports:
      - "${DAILYLOG_PORT:-8082}:80"
    environment:
      TASK: "{{.Task.Name}}"
      REACH: api:5000 db:4040

  api:
    image: dailylog-api:1.0
    depends_on:
      - db
    secrets:
      - source: database
        target: /app/config/secrets.json
    deploy:
      restart_policy:
        condition: on-failure
        delay: 1s

  db:
    image: todo-db:2.0
    secrets:
      - source: database
        target: /app/config/secrets.json
    volumes:
      - entries:/data
    deploy:
      restart_policy:
        condition: any
        delay: 1s

secrets:
  database:
    file: ./secrets.json

volumes:
  entries:
