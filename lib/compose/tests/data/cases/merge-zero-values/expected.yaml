version: "3.13"
services:
  a:
    deploy:
      labels:
        a: ""
      restart_policy:
        delay: 5s
        max_attempts: 0
        window: 0s
    environment:
      A: null
      B: ""
    healthcheck:
      timeout: 0s
      interval: 5s
      retries: 0
    image: x
    init: false
    labels:
      a: ""
      c: ""
    logging:
      options:
        a: ""
        c: ""
    networks:
      "n": {}
    ports:
      - mode: ingress
        target: 80
        published: 8080
        protocol: udp
      - mode: ingress
        target: 80
        published: 8081
        protocol: tcp
    stop_grace_period: 0s
    sysctls:
      a: ""
    volumes:
      - type: volume
        target: a:/x
      - type: volume
        target: b:/x
    x-a: 0
    x-b: ""
    x-c:
      - 1
    x-d: false
    x-e:
      a: 1
    x-f:
      a:
        b: 0
        c:
          - 1
          - 2
      d: null
    x-g: text
    x-h: null
  c:
    command:
      - x
    healthcheck:
      test:
        - CMD-SHELL
        - x
    image: z
networks:
  "n": {}
