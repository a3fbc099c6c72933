services:
  web:
    build: .
    ports: ["${PORT}:80"]
    deploy: { update_config: { monitor: 1ms } }
    x-skep: { stores: { db: {} } }
