services: {a: {image: x, volumes: [{type: tmpfs, tmpfs: {size: -1}}]}}
