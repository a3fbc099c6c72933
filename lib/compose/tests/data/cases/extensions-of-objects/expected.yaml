version: "3.13"
services: {}
networks:
  a:
    ipam:
      driver: d
    internal: true
    attachable: true
volumes:
  a: {}
  b:
    name: q
    external: true
    x-b: 2
