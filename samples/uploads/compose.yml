services:
  web:
    build: ./handler
    image: ${IMAGE:-uploads-web}
    ports: ["8080:80"]
    secrets: [token]
    x-skep:
      middleware: [./auth]

secrets:
  token:
    external: true
