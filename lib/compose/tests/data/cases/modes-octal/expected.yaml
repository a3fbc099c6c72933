version: "3.13"
services:
  a:
    configs:
      - source: a
        mode: 292
    secrets:
      - source: b
        mode: 15
