# One secret mounted as two files, for applications that expect one file per password.
services:
  login:
    image: password-file:1.0
    ports:
      - "${LOGIN_PORT:-3306}:3306"
    environment:
      ROOT_PASSWORD_FILE: /run/secrets/root_password
      PASSWORD_FILE: /run/secrets/user_password
    secrets:
      - source: password
        target: root_password
      - source: password
        target: user_password

secrets:
  password:
    external: true
