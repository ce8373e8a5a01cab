include tools/common.mk

PREFIX ?= /usr/local

# `full` leaves this file, so that `run` and `test` do not replace its binary with one that lacks the features.
FULL_MARKER = $(TARGET)/full-enabled
FULL = --features dwell-cli/full
KEPT_FEATURES = $(shell [ ! -e $(FULL_MARKER) ] || echo $(FULL))
# `test` reuses this build, because an example gives dependencies the features that they have in tests.
DEMO = --bin dwell --example failover

## Try and test. `.ci/run` calls all five.

run: setup ## start three servers, publish and recall delayed messages, kill the leader, and report what arrived
	@[ -e $(TARGET)/debug/dwell ] || echo "Compiling Dwell. On two cores, the first build takes 5 to 20 minutes."
	@[ ! -t 2 ] || export $(PROGRESS_BAR); $(CARGO) build --quiet $(DEMO) $(KEPT_FEATURES)
	@sync # Otherwise, writing the build to disk delays the servers' own writes.
	@$(TARGET)/debug/examples/failover

PROGRESS_BAR = CARGO_TERM_PROGRESS_WHEN=always CARGO_TERM_PROGRESS_WIDTH=80

# A fixed seed makes the result depend on the source alone. `cargo test` tries new cases each time.
test test-cluster: export PROPTEST_RNG_SEED ?= 1

# Tests that start servers often wait, so there is one more thread than a small machine has cores.
test: setup ## run the unit, model, transcript and API tests, and the main end-to-end tests; needs only Rust
	$(CARGO) test --quiet --no-fail-fast $(KEPT_FEATURES) -- --test-threads=3 --skip slow::

check: setup setup-check ## check formatting, module layers, log statements, protobuf, licenses, links, code excerpts, Clippy and rustdoc
	cargo fmt --all --check
	tools/check-layers
	tools/check-excerpts
	tools/check-logs
	buf lint proto
	buf breaking proto --against proto/baseline.binpb
	cargo-deny --locked check bans licenses sources
	lychee --offline --include-fragments --no-progress $$(git ls-files '*.md')
	$(CLIPPY) -- --deny warnings
	RUSTDOCFLAGS="--deny warnings" $(CARGO) doc --workspace --lib --no-deps --all-features

CLIPPY = $(CARGO) clippy --workspace --all-targets --all-features

# The nextest filter for the tests that `test` and `test-clients` leave out. The CLI is tested again with its features.
DEFAULT_MEMBERS = $(shell cargo tree --depth 0 --prefix none | awk 'NF { printf "package(=%s) |\n", $$1 }') none()
REMAINING = test(slow::) | package(=dwell-cli) | not ($(DEFAULT_MEMBERS) | package(=dwell-conformance))
SELECTED = ($(REMAINING)) - test(::deep::)
UNAVAILABLE = $(if $(shell [ -w /dev/loop-control ] && echo yes),none(),test(slow::disks::) | test(harness::disk::tests::))

test-cluster: setup setup-bullmq setup-deployment setup-faults setup-nextest setup-orms setup-postgres setup-proxy setup-s3 setup-stores ## run the other Rust tests: cluster, clock and disk faults, the simulation, tools
	$(CARGO) nextest run $(EVERYTHING) --run-ignored all --filterset '($(SELECTED)) - ($(UNAVAILABLE))' $(ARGS)

CLIENT_TOOLS = sdks sdk-go sdk-typescript postgres console chromium http-test java chart alerts
# The longest come first.
CLIENT_SUITES = sdks console http amqp java deploy
# To `filter`, % matches every suite.
CHANGED_SUITES = $(filter $(patsubst all,%,$(shell tools/changed-suites || echo all)),$(CLIENT_SUITES))

# The suites often wait, so they overlap. Installers cannot, so they run first. The server is a copy, which cargo cannot replace.
test-clients: server ## test the SDKs, the HTTP API, the console, RabbitMQ clients and deploy/; installs their toolchains: CI_BASE
	tools/setup $(CLIENT_TOOLS)
	install -D $(SERVER) $(TARGET)/clients/dwell
	$(MAKE) --jobs=3 --keep-going --output-sync=recurse $(or $(CHANGED_SUITES:%=suite-%),no-suites) DWELL=$(TARGET)/clients/dwell

SUITE_sdks = -C sdks test
SUITE_console = -C console test
SUITE_http = -C tests http
SUITE_amqp = -C tests/amqp suites SUITES="amqp kombu"
SUITE_java = -C sdks java
SUITE_deploy = -C deploy test

# Without MAKEFLAGS, a suite's own steps stay in order.
suite-%:
	MAKEFLAGS= $(MAKE) $(SUITE_$*)

no-suites:
	@echo "No change since $(CI_BASE) affects a client suite."

## Change

setup: setup-build ## install what cargo needs to build Dwell; `tools/setup --help` has the details

fix: setup ## format, and apply Clippy's suggestions
	$(CLIPPY) --fix --allow-dirty --allow-staged
	cargo fmt --all

reference: server ## regenerate the CLI, configuration, metrics and API reference from the code
	UPDATE_DOCS=1 $(CARGO) test $(EVERYTHING) --tests reference_is_up_to_date -- --include-ignored

book: setup-book ## build docs/ as a website in target/book
	mdbook build docs --dest-dir $(TARGET)/book

## Build

full: setup ## add the outbox, push and the other optional features to target/debug/dwell; `run` and `test` keep them
	$(CARGO) build $(DEMO) $(FULL)
	@touch $(FULL_MARKER)

build: setup ## build target/release/dwell for this machine; FEATURES=full adds all optional features
	$(CARGO) build --release --package dwell-cli $(FEATURES:%=--features %)

dist: ## build the archive, Debian package, image, chart, wheels, npm package and SBOM in target/packages: SKIP=image
	$(MAKE) -C deploy packages

INSTALL = $(shell mkdir -p $(PREFIX)/bin 2>/dev/null && [ -w $(PREFIX)/bin ] || echo $(SUDO)) install -D

install: ## install the complete binary and its line tables into PREFIX/bin (/usr/local)
	$(MAKE) -C deploy binary
	$(INSTALL) --mode=0755 $(TARGET)/dist/bin/dwell $(PREFIX)/bin/dwell
	$(INSTALL) --mode=0644 $(TARGET)/dist/bin/dwell.debug $(PREFIX)/bin/dwell.debug

## `make -C DIRECTORY` lists the targets of bench, console, deploy, jepsen, sdks, tests, tests/amqp and tests/kubernetes.
