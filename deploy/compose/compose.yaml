# Three nodes on one machine, with TLS and authentication. docs/operations/deploying.md shows how to fill ./secrets.
name: carillon

x-node: &node
  image: carillon:local
  command: [serve, --config, /etc/carillon/carillon.yaml]
  restart: unless-stopped
  stop_grace_period: 30s
  mem_limit: 1g
  read_only: true
  tmpfs: [/tmp]
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  healthcheck:
    test: [CMD, carillon, cluster, status, --addr, "localhost:7070", --tls-ca, /run/secrets/ca.pem, --token-file, /run/secrets/admin.token]
    interval: 15s
    timeout: 12s
    start_period: 1m

services:
  n1:
    <<: *node
    environment:
      CARILLON_NAME: n1
    ports: ["127.0.0.1:7071:7070"]
    volumes:
      - n1:/var/lib/carillon
      - ./carillon.yaml:/etc/carillon/carillon.yaml:ro
      - ./secrets:/run/secrets:ro
  n2:
    <<: *node
    environment:
      CARILLON_NAME: n2
    ports: ["127.0.0.1:7072:7070"]
    volumes:
      - n2:/var/lib/carillon
      - ./carillon.yaml:/etc/carillon/carillon.yaml:ro
      - ./secrets:/run/secrets:ro
  n3:
    <<: *node
    environment:
      CARILLON_NAME: n3
    ports: ["127.0.0.1:7073:7070"]
    volumes:
      - n3:/var/lib/carillon
      - ./carillon.yaml:/etc/carillon/carillon.yaml:ro
      - ./secrets:/run/secrets:ro

volumes:
  n1:
  n2:
  n3:
