#!/usr/bin/env bash
# Found in rabbitmq-server 3.10.8-1.1+deb12u1 on Erlang 1:25.2.3+dfsg-1+deb12u4 (Debian 12). The bug is in the
# `rabbit_definitions` module, which this script calls through `rabbitmqctl`.
#
# `export_definitions` omits internal exchanges, but keeps the bindings to and from them. On a broker without those
# exchanges, `import_definitions` accepts the file, reports success, exits with status 0 and drops the bindings. A
# topology that was restored or migrated with RabbitMQ's own tools therefore appears complete, but routes nothing to the
# queues behind an internal exchange. Published messages are confirmed and then lost.
#
# Requires Debian 12 with python3 and access to the Debian archive. Prints the observed behavior, and fails if it has
# changed.
set -euo pipefail
folder=$(mktemp -d)
export HOME="$folder" ERL_ROOTDIR="$folder/usr/lib/erlang"
export PATH="$ERL_ROOTDIR/bin:$folder/usr/lib/rabbitmq/bin:$PATH"
end() {
    rabbitmqctl --quiet stop >"$folder/end.log" 2>&1 || true
    epmd -kill >>"$folder/end.log" 2>&1 || true
    rm -rf "$folder"
}
trap end EXIT
chmod 755 "$folder"
cd "$folder"
apt-get download --quiet=2 --option APT::Sandbox::User=root rabbitmq-server=3.10.8-1.1+deb12u1 \
    erlang-{asn1,base,crypto,eldap,ftp,inets,mnesia,os-mon}=1:25.2.3+dfsg-1+deb12u4 \
    erlang-{parsetools,public-key,runtime-tools,snmp,ssl,syntax-tools,tftp,tools,xmerl}=1:25.2.3+dfsg-1+deb12u4
for package in *.deb; do dpkg-deb --extract "$package" .; done
read -r port distribution names < <(python3 - <<'PROGRAM'
import socket

sockets = [socket.create_server(("127.0.0.1", 0)) for _ in range(3)]
print(*(each.getsockname()[1] for each in sockets))
PROGRAM
)
export ERL_EPMD_PORT="$names" RABBITMQ_NODENAME=finding@localhost RABBITMQ_NODE_IP_ADDRESS=127.0.0.1 RABBITMQ_NODE_PORT="$port"
export RABBITMQ_DIST_PORT="$distribution" RABBITMQ_MNESIA_BASE="$folder/data" RABBITMQ_LOG_BASE="$folder/logs"
export RABBITMQ_PID_FILE="$folder/pid" RABBITMQ_CONFIG_FILE="$folder/none" RABBITMQ_ENABLED_PLUGINS_FILE="$folder/plugins"
export RABBITMQ_CONF_ENV_FILE="$folder/environment"
echo '[].' >plugins
touch environment
rabbitmq-server >server.log 2>&1 &
for _ in $(seq 60); do [ -s pid ] && break; sleep 1; done
rabbitmqctl --quiet await_startup

cat >before.json <<'DEFINITIONS'
{"vhosts": [{"name": "shop"}],
 "exchanges": [{"vhost": "shop", "name": "orders", "type": "topic", "durable": true, "auto_delete": false, "internal": false, "arguments": {}},
               {"vhost": "shop", "name": "paid", "type": "fanout", "durable": true, "auto_delete": false, "internal": true, "arguments": {}}],
 "queues": [{"vhost": "shop", "name": "billing", "durable": true, "auto_delete": false, "arguments": {}}],
 "bindings": [{"vhost": "shop", "source": "orders", "destination": "paid", "destination_type": "exchange", "routing_key": "#", "arguments": {}},
              {"vhost": "shop", "source": "paid", "destination": "billing", "destination_type": "queue", "routing_key": "", "arguments": {}}]}
DEFINITIONS
bindings() { rabbitmqctl --quiet --vhost shop list_bindings source_name destination_name | awk 'NR > 1 && $2 { print $1 ">" $2 }' | sort | xargs; }
seen=$(
    rabbitmqctl --quiet import_definitions before.json >>import.log
    echo "before: $(bindings)"
    rabbitmqctl --quiet export_definitions after.json >>import.log
    python3 - <<'PROGRAM'
import json

exported = json.load(open("after.json"))
print("exported exchanges:", *sorted(exchange["name"] for exchange in exported["exchanges"]))
print("exported bindings:", *sorted(f"{one['source']}>{one['destination']}" for one in exported["bindings"]))
PROGRAM
    rabbitmqctl --quiet delete_vhost shop >>import.log
    rabbitmqctl --quiet import_definitions after.json >>import.log && echo "imported: exit code 0"
    echo "after: $(bindings | grep . || echo none)"
)
echo "$seen"
expected="before: orders>paid paid>billing
exported exchanges: orders
exported bindings: orders>paid paid>billing
imported: exit code 0
after: none"
[ "$seen" = "$expected" ] || { echo "this has changed; expected: $expected" >&2; exit 1; }
echo "as described: the bindings are gone, and nobody said so"
