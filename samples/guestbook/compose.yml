# Three replicas share the stack's `default` store, which needs no declaration.
services:
  web:
    image: ${IMAGE:-guestbook:1.0}
    ports:
      - "${WEB_PORT:-8086}:80"
    secrets:
      - source: guestbook_token
        target: admin_token
    deploy:
      replicas: 3

secrets:
  guestbook_token:
    external: true
