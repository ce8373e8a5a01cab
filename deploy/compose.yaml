# A three-node cluster on one machine, for evaluation:
#   docker compose --file deploy/compose.yaml up --build
# The web console and the HTTP API are then at http://127.0.0.1:7604. To use the CLI:
#   docker compose --file deploy/compose.yaml exec dwell-1 /usr/local/bin/dwell status
# For production, use deploy/helm or deploy/kubernetes. This setup does not survive the loss of the machine. It has no
# TLS or authentication, so its ports are published on loopback only. Use Docker 28 or later, because older
# versions let hosts on the same network segment reach such ports.
name: dwell

x-node: &node
  image: dwell:0.4.0
  pull_policy: never
  restart: unless-stopped
  # This must exceed the node's shutdown_timeout_ms.
  stop_grace_period: 30s
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  environment:
    DWELL_DATA_DIR: /var/lib/dwell/data
    DWELL_CLIENT_ADDRESS: 0.0.0.0:7600
    DWELL_PEER_ADDRESS: 0.0.0.0:7601
    DWELL_HTTP_ADDRESS: 0.0.0.0:7602
    DWELL_API_ADDRESS: 0.0.0.0:7604
    DWELL_ALLOW_INSECURE: "true"
    DWELL_API_ALLOW_INSECURE: "true"
    DWELL_STATE_MEMORY_BYTES: "134217728"
  healthcheck:
    test: [CMD, /usr/local/bin/dwell, status, --timeout=2s]
    interval: 10s
    timeout: 5s
    retries: 3
    start_period: 60s

services:
  dwell-1:
    <<: *node
    # Only one service builds the image, because concurrent builds of the same tag can fail.
    build:
      context: ..
      dockerfile: deploy/container/Containerfile
    command:
      - server
      - --node-id=1
      - --cluster-id-file=/var/lib/dwell-cluster/1
      - --member=1=dwell-1:7601,dwell-1:7600
      - --member=2=dwell-2:7601,dwell-2:7600
      - --member=3=dwell-3:7601,dwell-3:7600
      - --log-format=json
    ports: ["127.0.0.1:7600:7600", "127.0.0.1:7602:7602", "127.0.0.1:7604:7604"]
    volumes: ["dwell-1:/var/lib/dwell", "cluster:/var/lib/dwell-cluster"]
  dwell-2:
    <<: *node
    command:
      - server
      - --node-id=2
      - --cluster-id-file=/var/lib/dwell-cluster/2
      - --member=1=dwell-1:7601,dwell-1:7600
      - --member=2=dwell-2:7601,dwell-2:7600
      - --member=3=dwell-3:7601,dwell-3:7600
      - --log-format=json
    ports: ["127.0.0.1:7610:7600", "127.0.0.1:7612:7602", "127.0.0.1:7614:7604"]
    volumes: ["dwell-2:/var/lib/dwell", "cluster:/var/lib/dwell-cluster"]
  dwell-3:
    <<: *node
    command:
      - server
      - --node-id=3
      - --cluster-id-file=/var/lib/dwell-cluster/3
      - --member=1=dwell-1:7601,dwell-1:7600
      - --member=2=dwell-2:7601,dwell-2:7600
      - --member=3=dwell-3:7601,dwell-3:7600
      - --log-format=json
    ports: ["127.0.0.1:7620:7600", "127.0.0.1:7622:7602", "127.0.0.1:7624:7604"]
    volumes: ["dwell-3:/var/lib/dwell", "cluster:/var/lib/dwell-cluster"]

volumes:
  dwell-1:
  dwell-2:
  dwell-3:
  # Keeps the nodes from starting empty if their volumes are lost. `docker compose down --volumes` deletes it too.
  cluster:
