version: "3.13"
services:
  a:
    build:
      context: .
      dockerfile: D
      args:
        a: b
        c: d
    command:
      - a
      - b
    configs:
      - source: c1
        target: t2
    deploy:
      labels:
        a: c
        d: e
      update_config:
        parallelism: 0
        delay: 5s
        order: start-first
      resources:
        limits:
          cpus: "1"
          memory: "2147483648"
        reservations:
          cpus: "2"
      placement:
        constraints:
          - a
          - b
          - b
          - c
        max_replicas_per_node: 3
    dns:
      - 1.1.1.1
      - 2.2.2.2
      - 2.2.2.2
      - 3.3.3.3
    entrypoint:
      - f
    environment:
      A: a
      B: b
      C: c
      D: d
    image: x
    init: true
    logging:
      driver: b
      options:
        c: d
    networks:
      n1:
        aliases:
          - "y"
        ipv4_address: 1.2.3.4
      n2:
        aliases:
          - z
      n3:
        aliases:
          - p
    ports:
      - mode: ingress
        target: 80
        published: 82
        protocol: tcp
      - mode: ingress
        target: 99
        published: 8080
        protocol: tcp
      - mode: host
        target: 5
        published: 8081
    secrets:
      - source: s1
        target: tt
      - source: s2
    volumes:
      - type: volume
        source: v9
        target: /a
      - type: bind
        source: /c
        target: /b
        read_only: true
      - type: volume
        target: /c
      - type: volume
        target: /d
    x-a:
      a: 2
      b:
        c: 1
        d: 1
  b:
    image: "y"
networks:
  n1:
    driver: e
  n2: {}
  n3: {}
  n4: {}
volumes:
  v1:
    labels:
      a: b
  v2: {}
  v3: {}
secrets:
  s1:
    file: $DIR/c
  s2:
    file: $DIR/b
x-a:
  a: 1
