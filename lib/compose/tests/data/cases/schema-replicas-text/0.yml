services: {a: {deploy: {replicas: "3"}}}
