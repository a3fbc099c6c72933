services:
  a:
    command: []
    entrypoint: f
    dns: [2.2.2.2, 3.3.3.3]
    environment: {A: "", B: null, C: c, D: d}
    volumes: [v9:/a, /c:/b:ro, /d]
    networks: {n1: {aliases: [y]}, n2: {aliases: [z]}, n3: null}
    ports: ["8080:99", {target: 5, published: 8081, mode: host}]
    secrets: [{source: s1, target: tt}]
    configs: [{source: c1, target: t2}]
    build: {dockerfile: D, args: {c: d}}
    deploy: {labels: {a: c, d: e}, placement: {constraints: [b, c]}, resources: {limits: {memory: 2g}, reservations: {cpus: "2"}}, update_config: {parallelism: 0, order: start-first}}
    logging: {driver: b, options: {c: d}}
    init: false
    x-a: {a: 2, b: {d: 1}}
  b: {image: y}
networks: {n1: {driver: e}, n4: }
volumes: {v1: {labels: {a: b}}, v3: }
secrets: {s1: {file: c}}
x-a: {b: 1}
