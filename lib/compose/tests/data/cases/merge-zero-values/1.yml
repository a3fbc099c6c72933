services:
  a:
    labels: {a: "", c: ""}
    sysctls: {a: ""}
    logging: {options: {a: "", c: ""}}
    init: false
    stop_grace_period: 0s
    networks: {n: {}}
    deploy: {labels: {a: ""}, restart_policy: {delay: 0s, window: 0s, max_attempts: 0}}
    healthcheck: {retries: 0, interval: 0s, timeout: 0s}
    environment: {A: , B: ""}
    x-a: 0
    x-b: ""
    x-c: []
    x-d: false
    x-e: {}
    x-f: {a: {b: 0, c: [2]}, d: null}
    x-g: text
    x-h: null
  c: {healthcheck: {test: x}, entrypoint: []}
