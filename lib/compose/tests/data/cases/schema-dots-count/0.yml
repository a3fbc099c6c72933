services: {a.b: {foo: 1}, c: {image: 5}}
