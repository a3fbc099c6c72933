volumes: {a: {x-a: 1}, b: {external: true, x-b: 2, name: q}}
networks: {a: {x-a: 1, attachable: true, internal: true, ipam: {driver: d}}}
