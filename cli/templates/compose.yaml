# The SKEP_TENANT variables are set when you deploy as a tenant of a shared swarm.
name: "${SKEP_TENANT:-{{name}}}"
services:
  web:
    build: .
    image: "${SKEP_TENANT:-{{name}}}:latest"
    ports: ["${SKEP_TENANT_PORT:-8080}:8080"]
