services: {a: {ulimits: {a: {soft: 1}}}}
