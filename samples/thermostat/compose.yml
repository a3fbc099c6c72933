# One task on every node that offers the sensor and the heater's line.
services:
  thermostat:
    image: thermostat:1.0
    devices: ["/dev/i2c-1@0x48", "/dev/gpiochip0@17"]
    environment:
      HEATER: /dev/gpiochip0@17
      INTERVAL: "1"
      TARGET: "20"
    # The daemon turns the heater off, so the task has nothing to finish.
    stop_grace_period: 100ms
    deploy:
      mode: global
    x-skep:
      stay_on_disconnect: true
