# Three nodes on one machine, for trials:   docker compose -f deploy/compose/compose.yaml up --build
# Query one:                                dig www.demo.test @127.0.0.1 -p 9001
# In production, run one of these services on each machine with network_mode: host, and use the machines' names.
name: quorumdns

x-node: &node
  build:
    context: ../..
    dockerfile: deploy/Containerfile
  image: quorumdns
  restart: unless-stopped
  read_only: true
  tmpfs: [/tmp, /run]
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  sysctls:
    net.ipv4.ip_unprivileged_port_start: "0"
  secrets: [raft-secret, encryption-secret, api-token]
  environment:
    QDNS_TOKEN_FILE: /run/secrets/api-token

services:
  ns1:
    <<: *node
    command: [run, -c, /etc/quorumdns/cluster.toml, --node, ns1]
    volumes: ["./cluster.toml:/etc/quorumdns/cluster.toml:ro", "ns1:/var/lib/quorumdns"]
    ports: ["127.0.0.1:9001:53/udp", "127.0.0.1:9001:53/tcp"]
  ns2:
    <<: *node
    command: [run, -c, /etc/quorumdns/cluster.toml, --node, ns2]
    volumes: ["./cluster.toml:/etc/quorumdns/cluster.toml:ro", "ns2:/var/lib/quorumdns"]
    ports: ["127.0.0.1:9002:53/udp", "127.0.0.1:9002:53/tcp"]
  ns3:
    <<: *node
    command: [run, -c, /etc/quorumdns/cluster.toml, --node, ns3]
    volumes: ["./cluster.toml:/etc/quorumdns/cluster.toml:ro", "ns3:/var/lib/quorumdns"]
    ports: ["127.0.0.1:9003:53/udp", "127.0.0.1:9003:53/tcp"]

volumes: { ns1: , ns2: , ns3: }

# Create the secrets:   umask 077; for each in raft-secret encryption-secret api-token; do openssl rand -hex 32 > deploy/compose/$$each; done
# User 65532 must be able to read them.
secrets:
  raft-secret: { file: ./raft-secret }
  encryption-secret: { file: ./encryption-secret }
  api-token: { file: ./api-token }
