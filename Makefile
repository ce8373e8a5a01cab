# `make help` lists the targets. Each installs what it needs through tools/setup.
#
# Tests use cargo's test profile, which has debug assertions. Measurements and long fault runs use release. `make dist` builds the
# packages to ship.

CARGO ?= cargo
PREFIX ?= /usr/local
export TOOLS_DIR ?= $(or $(XDG_CACHE_HOME),$(HOME)/.cache)/dwell
export PATH := $(PATH):$(TOOLS_DIR)/bin

TARGET := $(abspath $(or $(CARGO_TARGET_DIR),target))
SUDO := $(shell [ "$$(id -u)" = 0 ] || echo sudo)
# --workspace gives a dependency the same features in every build. MAKEFLAGS would limit cargo to make's number of jobs.
BUILD = MAKEFLAGS= $(CARGO) build --workspace
TEST = MAKEFLAGS= $(CARGO) test --workspace
CLIPPY = $(CARGO) clippy --workspace --all-targets --all-features
# Each end-to-end test starts three servers, and waits for half of its time.
THREADS := --test-threads=3
E2E = $(TEST) --test e2e -- $(THREADS)
# The last release: its tag, or its commit in a clone without tags.
LAST_RELEASE = $(shell git rev-parse --quiet --verify 'v0.1.0^{commit}' || echo c20c5b382b2a760ed6c29db5f6e7a662e9079223)

.PHONY: $(shell sed -n 's/^\([a-z0-9-]*\):.*/\1/p' Makefile)

help: ## list the targets
	@awk -F ':.*## ' '/^##@/ { print "\n" substr($$0, 5) } /^[a-z0-9-]+:.*## / { printf "  %-17s %s\n", $$1, $$2 }' Makefile

##@ Build

run: setup ## demo: start three servers, publish delayed messages, kill the leader, and report what arrived
	@[ -e $(TARGET)/debug/dwell ] || echo "On two cores, the first build takes about 5 minutes with a prebuilt RocksDB, and 10 to 15 without."
	$(BUILD) --bin dwell --bin failover-demo
	$(TARGET)/debug/failover-demo

setup: setup-build ## install what cargo needs to build Dwell; `tools/setup --help` has the details

setup-%:
	@tools/setup $*

build: setup ## build target/release/dwell, for use on this machine
	$(BUILD) --release --bin dwell

# cargo-auditable records the dependencies in the binary, for the SBOM and for vulnerability scanners. Backtraces find the line
# tables through the debug link, and can read zlib only.
dist-binary: setup setup-dist-binary ## build target/dist/bin/dwell, with LTO and a statically linked RocksDB, for use on other machines
	MAKEFLAGS= ROCKSDB_COMPILE=1 $(CARGO) auditable build --locked --profile dist --package dwell-cli --features full
	mkdir -p $(TARGET)/dist/bin
	cd $(TARGET)/dist/bin && objcopy --only-keep-debug --compress-debug-sections=zlib ../dwell dwell.debug
	cd $(TARGET)/dist/bin && objcopy --strip-all --add-gnu-debuglink=dwell.debug ../dwell dwell

dist: export PATH := $(TOOLS_DIR)/node/bin:$(PATH)
dist: dist-binary setup-dist ## build the archive, Debian package, image, chart, wheels, npm package and SBOM in target/packages: SKIP=image
	SUDO=$(SUDO) deploy/packages/build $(TARGET)/dist/bin $(TARGET)/packages

INSTALL = $(shell mkdir -p $(PREFIX)/bin 2>/dev/null && [ -w $(PREFIX)/bin ] || echo $(SUDO)) install -D

install: dist-binary ## install the binary and its line tables into PREFIX/bin (/usr/local)
	$(INSTALL) --mode=0755 $(TARGET)/dist/bin/dwell $(PREFIX)/bin/dwell
	$(INSTALL) --mode=0644 $(TARGET)/dist/bin/dwell.debug $(PREFIX)/bin/dwell.debug

##@ Lint

check: setup setup-check ## check formatting, module layers, protobuf, licenses, links, Clippy and rustdoc; changes no source
	$(CARGO) fmt --all --check
	tools/check-layers
	buf lint proto
	tools/check-proto-compatibility $(LAST_RELEASE)
	cargo-deny --locked check bans licenses sources
	lychee --offline --include-fragments --no-progress $$(git ls-files '*.md')
	$(CLIPPY) -- --deny warnings
	RUSTDOCFLAGS="--deny warnings" $(CARGO) doc --workspace --lib --no-deps --all-features

# Not part of `check`, whose result must depend on the source alone.
advisories: setup-check ## check the dependencies against the RustSec database (needs GitHub)
	cargo-deny --locked check advisories

fix: setup ## format, and apply Clippy's suggestions
	$(CLIPPY) --fix --allow-dirty --allow-staged
	$(CARGO) fmt --all

##@ Documentation

book: setup-book ## build docs/ as a website in target/book
	mdbook build docs --dest-dir $(TARGET)/book

reference: setup ## regenerate the CLI, configuration, metrics and API reference from the code
	UPDATE_DOCS=1 $(TEST) --tests reference_is_up_to_date

##@ Test

# Ignored tests that `make test` runs, because it provides what they need: libfaketime, and loop devices if this user may create them.
PROVIDED = clock $(if $(shell [ -w /dev/loop-control ] && echo yes),disk)

# A fixed seed makes the result depend on the source alone. `cargo test` tries new cases each time.
test: export PROPTEST_RNG_SEED ?= 1
# Doc tests run first, so that their output does not push other failures out of a truncated log.
test: check setup-faults test-build ## check, then test all crates, the SDKs, the HTTP API, the console, and py-amqp and kombu against a node
	$(TEST) --no-fail-fast --doc -- $(THREADS)
	$(TEST) --no-fail-fast --tests -- $(THREADS)
	$(TEST) --no-fail-fast --tests -- $(THREADS) --ignored $(PROVIDED)
	$(MAKE) sdks java-example http-test console-test amqp-suites SUITES="amqp kombu"

test-deep: faults fuzz instructions deploy-check ## the slower tests: fault injection, fuzzing, instruction counts, deploy/

test-build: setup
	$(TEST) --no-run

# The release has a target directory of its own, because cargo would mistake its crates for the current ones.
# Its own cargo configuration is left out, because cargo cannot merge it with local.toml.
RELEASE_BINARY = $(TOOLS_DIR)/dwell-$(LAST_RELEASE)
$(RELEASE_BINARY): | setup
	directory="$$(mktemp -d)" && trap 'rm -rf "$$directory"' EXIT && \
		git archive $(LAST_RELEASE) | tar -xC "$$directory" --exclude .cargo && cd "$$directory" && \
		$(BUILD) --release --locked --bin dwell --target-dir target --config $(CURDIR)/.cargo/local.toml && \
		cp target/release/dwell $@

upgrade-test: $(or $(BEFORE),$(RELEASE_BINARY)) test-build ## rolling upgrade from the last release under load; BEFORE names its binary
	DWELL_OLD_BINARY=$(abspath $<) $(E2E) upgrade:: --ignored --nocapture

SDKS ?= python go typescript
# The conformance scenarios mostly wait for timers and failovers, so the clients run them concurrently.
sdks: $(SDKS:%=sdk-%) ## build, lint and test the SDKs against real servers: SDKS (python go typescript)
	$(MAKE) --jobs --output-sync $(SDKS:%=conformance-%)

sdks sdk-python sdk-go sdk-typescript java-example: export DWELL_BINARY = $(TARGET)/debug/dwell
# tools/setup installs these toolchains only if the system's are missing or too old, so its copies take precedence.
sdk-go sdk-typescript conformance-typescript: export PATH := $(TOOLS_DIR)/go/bin:$(TOOLS_DIR)/node/bin:$(PATH)
# These two clients leave the following operations to their generated stubs.
conformance-go conformance-typescript: export DWELL_CONFORMANCE_UNSUPPORTED = exchange.bind exchange.declare exchange.publish \
	message.reply queue.browse queue.call queue.expire queue.get queue.recall_matching queue.redrive transaction

sdk-python: test-build setup-sdks
	sdks/python/check $(TOOLS_DIR)/sdks/bin
	sdks/celery/check $(TOOLS_DIR)/sdks/bin

sdk-go: test-build setup-sdk-go
	GOTOOLCHAIN=auto sdks/go/check

sdk-typescript: test-build setup-sdk-typescript
	sdks/typescript/check

# `sdks` runs these three after it has built the server and the clients.
conformance-python:
	DWELL_CONFORMANCE_PROGRAM="'$(TOOLS_DIR)/sdks/bin/python' '$(CURDIR)/sdks/python/tests/conformance.py'" $(E2E) conformance::

conformance-go:
	DWELL_CONFORMANCE_PROGRAM="'$(CURDIR)/sdks/go/bin/conformance'" $(E2E) conformance::

conformance-typescript:
	DWELL_CONFORMANCE_PROGRAM="node '$(CURDIR)/sdks/typescript/build/conformance.js'" $(E2E) conformance::

java-example: test-build setup-java ## test the Java example against a real server
	examples/java/check

http-test: export DWELL_BINARY = $(TARGET)/debug/dwell
http-test: test-build setup-http-test ## test the HTTP API against real servers: FUZZ_EXAMPLES (20) per operation, FUZZ_SEED (1), ARGS
	$(TOOLS_DIR)/http-test/bin/ruff check --no-cache tests/http
	$(TOOLS_DIR)/http-test/bin/ruff format --no-cache --check tests/http
	cd tests/http && $(TOOLS_DIR)/http-test/bin/python -B -m pytest $(ARGS)

rabbitmqadmin-test: setup-rabbitmqadmin ## test the management API with rabbitmqadmin v2, which is compiled on first use
	RABBITMQADMIN_V2=$(TOOLS_DIR)/rabbitmqadmin/bin/rabbitmqadmin $(MAKE) http-test ARGS=test_management_tools.py

amqp-suites: test-build setup-python $(if $(filter amqp091-go,$(or $(SUITES),amqp091-go)),setup-go) ## run the test suites of RabbitMQ clients against a node: SUITES (all)
	tests/amqp/suites/run $(TARGET)/debug/dwell $(SUITES)

amqp-clients: test-build setup-amqp-clients ## test failover and retries with RabbitMQ clients in four languages: CLIENTS (all)
	tests/amqp/clients/run $(TARGET)/debug/dwell $(CLIENTS)

amqp-diff: test-build setup-amqp-diff ## compare random AMQP scenarios with RabbitMQ: SCENARIOS (2000) from FIRST (1); ARGS=--help
	$(TOOLS_DIR)/amqp-diff/bin/python -B tests/amqp/diff --rabbitmq $(TOOLS_DIR)/rabbitmq --dwell $(or $(DWELL),$(TARGET)/debug/dwell) \
		--scenarios $(or $(SCENARIOS),2000) --first $(or $(FIRST),1) $(ARGS)

celery-suites: test-build setup-celery-suites ## run the test suites of kombu and Celery with dwell://: SUITES (all)
	sdks/celery/suites $(TARGET)/debug/dwell $(SUITES)

cron-vectors: setup-cron-vectors ## record when robfig/cron, Spring and Quartz fire, for the tests of cron dialects
	tests/cron-dialects/record

fuzz: setup ## fuzz the parsers of untrusted input: SECONDS (60) for each of TARGETS (all)
	RUSTC_WORKSPACE_WRAPPER="$(CURDIR)/tests/fuzz/rustc-with-counters" $(BUILD) --release --features dwell-fuzz/libfuzzer --bin dwell-fuzz
	tests/fuzz/run $(TARGET)/release/dwell-fuzz $(or $(SECONDS),60) $(TARGETS)

##@ Web console (DWELL_BINARY names another server binary)

# tools/setup installs Node.js only if the system's is missing or too old, so that copy takes precedence.
CONSOLE = cd console && PATH="$(TOOLS_DIR)/node/bin:$$PATH" \
	DWELL_BINARY=$(abspath $(or $(DWELL_BINARY),$(TARGET)/debug/dwell)) npm run
CONSOLE_TEST_TOOLS = $(if $(DWELL_BINARY),,test-build) setup-console setup-chromium

console: setup-console ## rebuild crates/http/assets, which the server embeds, from console
	$(CONSOLE) build

console-test: $(CONSOLE_TEST_TOOLS) ## lint the console, check that its assets are current, and test it in Chromium: ARGS
	$(CONSOLE) check
	$(CONSOLE) test -- $(ARGS)

screenshot: $(CONSOLE_TEST_TOOLS) ## regenerate docs/images/console.png from `dwell dev --demo`
	$(CONSOLE) screenshot

##@ Fault injection (SEED repeats a jepsen run; DWELL names another server binary)

# Network namespaces and mounts need root.
JEPSEN = $(SUDO) $(TARGET)/release/dwell-jepsen $(1) --binary $(or $(DWELL),$(TARGET)/release/dwell) $(if $(SEED),--seed $(SEED))

faults: ## short runs of `sim` and `jepsen`
	$(MAKE) sim jepsen-short SEEDS=150 FRESH=1

sim: setup ## simulate clusters: SEEDS (1000) from FIRST (1), NAMESPACES (SEEDS/6) with namespaces, FRESH (0) random seeds
	$(BUILD) --release --bin simulate --bin simulate-seeds
	$(TARGET)/release/simulate-seeds --seeds $(or $(SEEDS),1000) --first $(or $(FIRST),1) --fresh $(or $(FRESH),0) \
		$(if $(NAMESPACES),--namespaces $(NAMESPACES))

jepsen-build: setup setup-faults
	$(BUILD) --release $(if $(DWELL),,--bin dwell) --bin dwell-jepsen

jepsen: jepsen-build ## inject each fault into real servers, then several at a time (about 17 minutes)
	$(call JEPSEN,suite) --minutes 10

jepsen-long: jepsen-build ## inject faults for MINUTES (60)
	$(call JEPSEN,suite) --minutes $(or $(MINUTES),60)

jepsen-short: jepsen-build ## inject each fault once (about 10 minutes)
	$(call JEPSEN,suite) --short

soak: jepsen-build ## look for message loss and resource leaks under load and faults for MINUTES (120)
	$(call JEPSEN,soak) --nodes 3 --minutes $(or $(MINUTES),120)

##@ Benchmarks (ARGS go to dwell-bench; results are in target/bench)

BENCH = $(TARGET)/release/dwell-bench
# Partitions and CPU quotas need root. The results are handed back to the user.
RESTORE_OWNER = $(if $(SUDO),[ ! -d target/bench ] || $(SUDO) chown --recursive "$$(id -u):$$(id -g)" target/bench)
COMPARED := --workloads a,b

bench-build: setup
	$(BUILD) --release --bin dwell --bin dwell-bench

bench: bench-build ## measure throughput, latency, delays and failover on three nodes (3 minutes)
	$(BENCH) quick $(ARGS)

bench-peers: bench-build setup-bench-peers ## compare with RabbitMQ and NATS (hours): ROUNDS (5)
	$(SUDO) $(BENCH) run --systems dwell,rabbitmq,nats --rounds $(or $(ROUNDS),5) $(ARGS)
	$(RESTORE_OWNER)

bench-clients: export PATH := $(TOOLS_DIR)/go/bin:$(TOOLS_DIR)/node/bin:$(PATH)
bench-clients: $(if $(DWELL),,bench-build) setup-bench-clients ## compare the Go and TypeScript clients with their peers: ROUNDS (5), DWELL
	cd sdks/typescript && npm ci && npm run build && cd bench && npm ci
	mkdir -p target/bench
	GOTOOLCHAIN=auto PYTHONPATH=tests/amqp/diff TMPDIR=$(CURDIR)/target/bench python3 -B bench/sdk_clients.py \
		$(or $(DWELL),$(TARGET)/release/dwell) $(TOOLS_DIR)/rabbitmq $(or $(ROUNDS),5)

bench-console: bench-build ## measure the timeline's latency and the cost of open consoles: ROUNDS (12)
	$(BENCH) console --rounds $(or $(ROUNDS),12) $(ARGS)

bench-namespaces: bench-build ## measure the scaling and idle cost of namespaces (10 minutes): ROUNDS (3)
	$(SUDO) $(BENCH) namespaces --rounds $(or $(ROUNDS),3) $(ARGS)
	$(RESTORE_OWNER)

compare: bench-build ## compare with the dwell binary BEFORE: ROUNDS (6)
	$(BENCH) run --systems dwell --before $(or $(BEFORE),$(error set BEFORE to the other dwell binary)) \
		--rounds $(or $(ROUNDS),6) $(or $(ARGS),$(COMPARED))

attacks: bench-build ## measure the effect of an abusive user on the others, optionally also for BEFORE
	$(BENCH) attacks $(if $(BEFORE),--before $(BEFORE)) $(ARGS)

failover: bench-build ## measure the pause in confirms when the leader is killed, frozen or partitioned
	$(SUDO) $(BENCH) run --systems dwell --workloads e --rounds 1 $(ARGS)
	$(RESTORE_OWNER)

instructions: bench-build setup-instructions ## compare instruction counts with bench/instructions.json; ARGS=--update records them
	$(BENCH) instructions $(ARGS)

##@ Deployment

CHART = $(TOOLS_DIR)/chart/bin/python deploy/check/check.py

deploy-check: kube-check test-build ## test the alerts, the dashboard queries and the chart
	promtool check rules deploy/prometheus/dwell.rules.yaml
	promtool test rules deploy/prometheus/dwell.rules.test.yaml
	$(E2E) deploy::

kube-check: setup-chart setup-alerts ## lint the chart, validate it against the Kubernetes schemas, and compare deploy/kubernetes
	$(CHART) check

# The built-in cluster and image builds need root. tests/kubernetes/README.md describes the variables.
kube-test: $(or $(BEFORE),$(RELEASE_BINARY)) setup-kube-test $(if $(KUBE_CONTEXT),,setup-kube-cluster setup-keda) ## run the chart on Kubernetes under load: KUBE_CONTEXT (a temporary cluster), DWELL, BEFORE, ARGS
	cd tests/kubernetes && $(SUDO) env PATH="$$PATH" TOOLS_DIR=$(TOOLS_DIR) KUBECONFIG="$${KUBECONFIG:-$$HOME/.kube/config}" \
		KUBE_CONTEXT='$(KUBE_CONTEXT)' KUBE_LOAD='$(KUBE_LOAD)' CLUSTER_DIR=$(abspath $(CLUSTER_DIR)) OLD_SDK=$(OLD_SDK) \
		DWELL=$(abspath $(DWELL)) BEFORE=$(abspath $<) LAST_RELEASE=$(LAST_RELEASE) \
		$(TOOLS_DIR)/kube-test/bin/python -B -m pytest $(ARGS)

dist-test: dist setup-dist-test ## install the packages in a clean Debian system without a compiler, and follow the tutorial there
	$(SUDO) tests/packages/run $(TARGET)/packages

kube-manifests: setup-chart ## regenerate deploy/kubernetes from the chart
	$(CHART) manifests
