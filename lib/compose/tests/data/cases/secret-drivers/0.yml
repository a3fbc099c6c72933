secrets: {a: {driver: x, driver_opts: {a: 1}, template_driver: y, labels: [a]}}
configs: {b: {template_driver: z, x-a: 1}}
