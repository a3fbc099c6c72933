services: {a: {image: x, volumes: [{source: foo}]}}
