include ../tools/common.mk

BENCH = $(TARGET)/release/dwell-bench --dwell $(RELEASE_SERVER)
# Partitions and CPU quotas need root. The results are handed back to the user.
RESTORE_OWNER = $(if $(SUDO),[ ! -d $(ROOT)/target/bench ] || $(SUDO) chown --recursive "$$(id -u):$$(id -g)" $(ROOT)/target/bench)
COMPARED := --workloads a,b
LATENESS_OUTPUT := $(ROOT)/target/bench/lateness
LATENESS = $(BENCH) run --workloads d --seconds 4 --rounds $(or $(ROUNDS),3) --output $(LATENESS_OUTPUT) \
	--nats $(TOOLS_DIR)/bin/nats-server --rabbitmq $(TOOLS_DIR)/rabbitmq-recent/lib/rabbitmq/sbin
RATIOS_OUTPUT := $(ROOT)/target/bench/ratios
RATIOS = --rounds $(or $(ROUNDS),3) --output $(RATIOS_OUTPUT)
BEFORE_SERVER = $(abspath $(or $(BEFORE),$(error set BEFORE to the other dwell binary)))

## ARGS go to dwell-bench, which runs in the repository's root. DWELL names another server binary. Results are in target/bench.

build: release-server ## build the server and dwell-bench in target/release
	$(CARGO) build $(RELEASE_TOOLS) --bin dwell-bench

quick: build ## measure throughput, latency, delays and failover on three nodes (3 minutes)
	cd $(ROOT) && $(BENCH) quick $(ARGS)

peers: build setup-bench-peers ## compare with RabbitMQ and NATS (hours): ROUNDS (5)
	cd $(ROOT) && $(SUDO) $(BENCH) run --systems dwell,rabbitmq,nats --rounds $(or $(ROUNDS),5) $(ARGS)
	$(RESTORE_OWNER)

# RabbitMQ expires messages only at the head of a queue, so it runs only with equal delays. By default, it dead-letters
# only 32 messages at a time, which would limit its rate.
lateness: export RABBITMQ_SERVER_START_ARGS := -rabbit dead_letter_worker_consumer_prefetch 1000
lateness: build setup-bench-lateness ## compare delayed delivery with RabbitMQ and NATS, and plot it (18 minutes): ROUNDS (3)
	rm -f $(LATENESS_OUTPUT)/results.jsonl
	PATH="$(TOOLS_DIR)/rabbitmq-recent/bin:$$PATH" $(LATENESS) --systems dwell,rabbitmq,nats --only "10 s delays"
	$(LATENESS) --systems dwell,nats --only "5-15 s delays" "shuffled, 100 B" --burst 100k --burst-publish-rate 3000
	$(TOOLS_DIR)/bench/bin/python plot_lateness.py $(LATENESS_OUTPUT)/results.jsonl $(ROOT)/docs/images/lateness.svg

clients: release-server setup-bench-clients ## compare the Go and TypeScript clients with their peers: ROUNDS (5)
	cd $(ROOT)/sdks/typescript && npm ci && npm run build && cd bench && npm ci
	mkdir -p $(ROOT)/target/bench
	cd $(ROOT) && PYTHONPATH=tests/amqp/diff TMPDIR=$(ROOT)/target/bench python3 -B bench/sdk_clients.py \
		$(RELEASE_SERVER) $(TOOLS_DIR)/rabbitmq $(or $(ROUNDS),5)

push: export FEATURES := full
push: release-server setup-sdk-go ## compare HTTP push with a Go worker that makes the same requests: ROUNDS (5)
	go -C $(ROOT)/sdks/go/bench run ./push -dwell $(RELEASE_SERVER) -rounds $(or $(ROUNDS),5) $(ARGS)

console: build ## measure the timeline's latency and the cost of open consoles: ROUNDS (12)
	cd $(ROOT) && $(BENCH) console --rounds $(or $(ROUNDS),12) $(ARGS)

import: export FEATURES := full
import: build ## compare importing a million messages with publishing them: ROUNDS (3)
	cd $(ROOT) && $(BENCH) import --rounds $(or $(ROUNDS),3) $(ARGS)

outbox: export FEATURES := full
outbox: build setup-postgres ## measure the outbox relay, and its cost to PostgreSQL: ROUNDS (3)
	cd $(ROOT) && $(BENCH) outbox --rounds $(or $(ROUNDS),3) $(ARGS)

backup: build setup-s3 ## measure the cost of the archive, replay and a second backup: ROUNDS (5)
	cd $(ROOT) && $(BENCH) backup --rounds $(or $(ROUNDS),5) $(ARGS)

namespaces: build ## measure the scaling and idle cost of namespaces (10 minutes): ROUNDS (3)
	cd $(ROOT) && $(SUDO) $(BENCH) namespaces --rounds $(or $(ROUNDS),3) $(ARGS)
	$(RESTORE_OWNER)

compare: build ## compare with the dwell binary BEFORE: ROUNDS (6)
	cd $(ROOT) && $(BENCH) run --systems dwell --before $(BEFORE_SERVER) --rounds $(or $(ROUNDS),6) $(or $(ARGS),$(COMPARED))

orders: build ## measure recalls in a deep backlog, optionally also with BEFORE (an hour): ROUNDS (3)
	cd $(ROOT) && $(BENCH) orders $(if $(BEFORE),--before $(abspath $(BEFORE))) --rounds $(or $(ROUNDS),3) $(ARGS)

# A failed step does not stop the others. The last step reports its rows as not measured.
ratios: export FEATURES := full
ratios: build setup-postgres ## check the ratios to BEFORE against their targets (an hour); ARGS go to `orders`: ROUNDS (3)
	rm -f $(RATIOS_OUTPUT)/results.jsonl
	-$(BENCH) orders --before $(BEFORE_SERVER) $(RATIOS) --workloads cached,warm,slow,turnover $(ARGS)
	-$(BENCH) outbox --baseline $(BEFORE_SERVER) $(RATIOS) --workloads bulk
	-$(BENCH) run --systems dwell --before $(BEFORE_SERVER) $(RATIOS) --workloads a,c,d --burst 200k --burst-publish-rate 10000 \
		--only "1 KiB, 4x256, 1 queue" "delayed, shuffled" "shuffled, 100 B" "delayed exchange"
	$(BENCH) ratios --output $(RATIOS_OUTPUT)

steady: build setup-bench-plots ## run orders on three nodes for an hour, and plot lateness, memory and disk use
	cd $(ROOT) && $(BENCH) steady $(ARGS)
	$(TOOLS_DIR)/bench/bin/python plot_steady.py $(ROOT)/target/bench/steady.jsonl $(ROOT)/docs/images/steady.svg

attacks: build ## measure the effect of an abusive user on the others: optionally also with BEFORE
	cd $(ROOT) && $(BENCH) attacks $(if $(BEFORE),--before $(abspath $(BEFORE))) $(ARGS)

failover: build ## measure the pause in confirms when the leader is killed, frozen or partitioned
	cd $(ROOT) && $(SUDO) $(BENCH) run --systems dwell --workloads e --rounds 1 $(ARGS)
	$(RESTORE_OWNER)

# Selecting the CLI gives the libraries the features that they have in the server, so its build is reused.
instructions: setup-build setup-instructions ## compare instruction counts with instructions/baseline.json; ARGS=--update records them
	cd $(ROOT) && $(CARGO) build --release --package dwell-cli --package dwell-instructions --bin dwell-instructions
	cd $(ROOT) && $(TARGET)/release/dwell-instructions $(ARGS)
