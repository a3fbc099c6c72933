version: '3.6'
x-a: 1
services: {a: {x-b: 1}}
