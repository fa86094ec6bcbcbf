# Three nodes on one machine, for trials. docs/guides/containers.md shows how to build the image and create the secrets.
name: quorumdns

x-node: &node
  image: localhost/quorumdns
  restart: unless-stopped
  read_only: true
  tmpfs: [/tmp, /run]
  cap_drop: [ALL]
  security_opt: [no-new-privileges]
  sysctls: [net.ipv4.ip_unprivileged_port_start=0] # port 53 without a capability
  secrets: [raft-secret, encryption-secret, api-token]
  environment:
    # Secrets keep the owner that they have on the host, so others must be able to read them. "file:" would refuse that.
    CREDENTIALS_DIRECTORY: /run/secrets
    QDNS_TOKEN_FILE: /run/secrets/api-token

services:
  ns1:
    <<: *node
    container_name: quorumdns-ns1
    command: [run, -c, /etc/quorumdns/cluster.toml, --node, ns1]
    volumes: ["./cluster.toml:/etc/quorumdns/cluster.toml:ro", "ns1:/var/lib/quorumdns"]
    ports: ["127.0.0.1:9001:53/udp", "127.0.0.1:9001:53/tcp", "127.0.0.1:7381:7380"]
  ns2:
    <<: *node
    container_name: quorumdns-ns2
    command: [run, -c, /etc/quorumdns/cluster.toml, --node, ns2]
    volumes: ["./cluster.toml:/etc/quorumdns/cluster.toml:ro", "ns2:/var/lib/quorumdns"]
    ports: ["127.0.0.1:9002:53/udp", "127.0.0.1:9002:53/tcp", "127.0.0.1:7382:7380"]
  ns3:
    <<: *node
    container_name: quorumdns-ns3
    command: [run, -c, /etc/quorumdns/cluster.toml, --node, ns3]
    volumes: ["./cluster.toml:/etc/quorumdns/cluster.toml:ro", "ns3:/var/lib/quorumdns"]
    ports: ["127.0.0.1:9003:53/udp", "127.0.0.1:9003:53/tcp", "127.0.0.1:7383:7380"]

volumes: { ns1: , ns2: , ns3: }

secrets:
  raft-secret: { file: ./secrets/raft-secret }
  encryption-secret: { file: ./secrets/encryption-secret }
  api-token: { file: ./secrets/api-token }
