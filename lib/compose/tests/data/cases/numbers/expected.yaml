version: "3.13"
services:
  a:
    image: x
    labels:
      a: "1e+06"
      b: "1.5e+20"
      c: "1e-05"
      d: "12345.678"
      e: "1000"
      f: "8"
x-a:
  - 1e+21
  - 1
  - -0
  - 31
