services: {a: {image: x, networks: 5}}
