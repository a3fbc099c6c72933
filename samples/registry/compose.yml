# A read-only registry. Its images come from a config: an archive written by `skep image save`.
services:
  registry:
    image: registry:1.0
    ports:
      - "${REGISTRY_PORT:-5000}:80"
    configs:
      - source: registry
        target: /etc/docker/registry/config.yml
      - source: images
        target: /var/lib/registry/images.tar

configs:
  registry:
    file: ./config.yml
  images:
    external: true
    name: ${REGISTRY_IMAGES:-images}
