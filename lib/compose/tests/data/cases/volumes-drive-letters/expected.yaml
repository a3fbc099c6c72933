version: "3.13"
services:
  a:
    image: x
    volumes:
      - type: volume
        target: v:/a
      - type: volume
        target: b:/v
      - type: volume
        target: '::'
