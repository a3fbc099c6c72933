version: "3.13"
services:
  b:
    extra_hosts:
      - c:1
      - d:::1
