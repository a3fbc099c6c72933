# All three services share one existing network, so each can reach the others.
services:
  web:
    networks:
      - dailylog
  api:
    networks:
      - dailylog
  db:
    networks:
      - dailylog

networks:
  dailylog:
    external: true
