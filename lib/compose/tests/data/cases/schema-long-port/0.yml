services: {a: {image: x, ports: [{target: 1, foo: 2}]}}
