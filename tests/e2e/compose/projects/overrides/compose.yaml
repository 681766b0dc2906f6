include: [parts/compose.yaml]
services:
  app:
    extends: {file: base.yaml, service: base}
    env_file: app.env
    environment: [FROM_DOTENV, "PRICE=5$$", "UNSET", "REPORT={{range .}}{{.Message}}{{end}}"]
    secrets: [password, {source: token, target: api-token}]
    configs: [{source: motd, target: /etc/motd}]
  debug:
    extends: {file: base.yaml, service: base}
    profiles: [debug]
secrets:
  password: {file: ./password.txt}
  token: {environment: TOKEN}
configs:
  motd: {content: "hello ${FROM_DOTENV}\n"}
