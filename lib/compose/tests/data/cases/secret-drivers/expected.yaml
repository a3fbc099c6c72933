version: "3.13"
services: {}
secrets:
  a:
    labels:
      a: ""
    driver: x
    driver_opts:
      a: "1"
    template_driver: "y"
configs:
  b:
    file: $DIR
    template_driver: z
    x-a: 1
