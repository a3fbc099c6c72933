services: {a: {configs: [{source: a, mode: 0444}], secrets: [{source: b, mode: 0o17}]}}
