version: '3.3'
services: {a: {init: true}}
