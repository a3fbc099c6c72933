# One task on every node that offers the port. Each has its own store, and works without managers.
services:
  meter:
    image: meter:1.0
    devices:
      - ${METER_PORT:-/dev/ttyUSB0}:/dev/meter
    environment:
      TOPIC: "meters/{{.Node.Hostname}}"
      EVERY_MS: ${METER_EVERY_MS:-10000}
    secrets:
      - source: meter_broker
        target: broker_url
    # It commits each reading at once, so it has nothing to finish.
    stop_grace_period: 1s
    deploy:
      mode: global
    x-skep:
      stay_on_disconnect: true
      offline_secrets: {max_age: 720h}
      stores:
        default: {scope: node}

secrets:
  meter_broker:
    external: true
