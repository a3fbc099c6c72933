name: board
services:
  thermostat:
    image: thermostat:1.0
    devices: ["/dev/i2c-1@0x49"]
    environment: {BUS: /dev/i2c-1, ADDRESS: "0x49", OUTPUT: /data/readings}
    volumes: ["readings:/data"]
    deploy:
      mode: global-job
      restart_policy: {condition: none}
    x-skep:
      schedule: {cron: "* * * * *"}
  relay:
    build: {context: ., target: relay.py}
    command: python relay.py
    devices: ["/dev/gpiochip-sim@17:/dev/gpiochip0", "/dev/gpiochip-sim@18:/dev/gpiochip0"]
    stop_grace_period: 1s
    deploy: {mode: global}
    x-skep: {stay_on_disconnect: true}
  probe:
    build: {context: ., target: relay.py}
    command: python probe.py
    devices:
      - /dev/i2c-3@0x50:/dev/i2c-1
      - /dev/spidev42.1:/dev/spidev0.0
      - /dev/gpiochip-sim@4:/dev/gpiochip0
      - /dev/gpiochip-sim@22:/dev/gpiochip0
    deploy:
      replicas: 0
      restart_policy: {condition: none}
volumes:
  readings:
