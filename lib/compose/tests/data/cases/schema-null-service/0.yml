services: {a: null}
