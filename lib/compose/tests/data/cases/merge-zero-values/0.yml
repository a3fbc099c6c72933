services:
  a:
    image: x
    labels: {a: b}
    sysctls: {a: b}
    logging: {options: {a: b}}
    networks: [n]
    deploy: {labels: {a: b}, restart_policy: {delay: 5s, max_attempts: 3}}
    healthcheck: {retries: 3, interval: 5s}
    x-a: 5
    x-b: x
    x-c: [1]
    x-d: true
    x-e: {a: 1}
    x-f: {a: {b: 1, c: [1]}, d: 5}
    x-g: [1]
    x-h: 1
    ports: ["8081:80", "8080:80/udp"]
    volumes: ["a:/x", "b:/x"]
  c: {image: z, healthcheck: {}, command: x}
networks: {n: }
