# Version 1.0 never repeats a number. After six requests a task has none left and keeps failing.
services:
  numbers-api:
    image: numbers-api:1.0
