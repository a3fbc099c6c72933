services:
  a:
    image: x
    command: a b
    entrypoint: [e]
    dns: [1.1.1.1, 2.2.2.2]
    environment: {A: a, B: b, C: null}
    volumes: [v1:/a, v2:/b, /c]
    networks: {n1: {aliases: [x], ipv4_address: 1.2.3.4}, n2: null, n3: {aliases: [p]}}
    ports: ["82:80", "8080:80", "8081:81"]
    secrets: [s2, s1]
    configs: [{source: c1, target: t1, uid: "5"}]
    build: {context: ., args: {a: b}}
    deploy: {labels: {a: b}, placement: {constraints: [a, b], max_replicas_per_node: 3}, resources: {limits: {cpus: "1", memory: 1g}}, update_config: {parallelism: 3, delay: 5s}}
    logging: {driver: a, options: {a: b}}
    init: true
    x-a: {a: 1, b: {c: 1}}
networks: {n1: {driver: d, internal: true}, n2: , n3: }
volumes: {v1: {driver: d, driver_opts: {a: b}}, v2: {}}
secrets: {s1: {file: a, labels: {a: b}}, s2: {file: b}}
x-a: {a: 1}
