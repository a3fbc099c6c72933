# The database shares its network only with the back end. The front end cannot reach it.
services:
  web:
    networks:
      - dailylog
  api:
    networks:
      - dailylog
      - database
  db:
    networks:
      - database

networks:
  dailylog:
    external: true
  database:
