networks: {a: {external: {name: b}, name: c}}
