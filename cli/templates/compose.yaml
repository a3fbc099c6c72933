name: "{{name}}"
services:
  web:
    build: .
    image: "{{name}}:latest"
    ports: ["8080:8080"]
