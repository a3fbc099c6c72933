services: {a: {image: x, volumes: [v:/a, b:/v, "::"]}}
