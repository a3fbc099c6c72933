version: "3.99"
