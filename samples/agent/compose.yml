# One task on every node, including nodes that join later. The variables identify the node.
services:
  agent:
    image: agent:1.0
    environment:
      NODE: "{{.Node.Hostname}}"
      PLATFORM: "{{.Node.Platform.OS}}/{{.Node.Platform.Architecture}}"
      EVERY_SECS: ${AGENT_EVERY_SECS:-60}
    deploy:
      mode: global
