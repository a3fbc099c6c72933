services: {b: {extra_hosts: ["c=1", "d:[::1]", e]}}
