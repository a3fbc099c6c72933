services: {a: {foo: 1, image: 5}}
