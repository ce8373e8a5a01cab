include ../tools/common.mk

http: export DWELL_BINARY = $(SERVER)
http: server setup-http-test ## test the HTTP API against real servers: FUZZ_EXAMPLES (20) per operation, FUZZ_SEED (1), ARGS, DWELL
	$(TOOLS_DIR)/http-test/bin/ruff check --no-cache http
	$(TOOLS_DIR)/http-test/bin/ruff format --no-cache --check http
	cd http && $(TOOLS_DIR)/http-test/bin/python -B -m pytest $(ARGS)

rabbitmqadmin: setup-rabbitmqadmin ## test the management API with rabbitmqadmin v2, which is compiled on first use
	RABBITMQADMIN_V2=$(TOOLS_DIR)/rabbitmqadmin/bin/rabbitmqadmin $(MAKE) http ARGS=test_management_tools.py

# This shares the build of the tests. A release build would lack openraft's assertions.
simulation: setup-build ## simulate clusters: SEEDS (1000) from FIRST (1), NAMESPACES and PARTITIONED (SEEDS/6 each), FRESH (0) random seeds
	$(CARGO) build $(EVERYTHING) --bin simulate --bin simulate-seeds --example failover
	$(TARGET)/debug/simulate-seeds --seeds $(or $(SEEDS),1000) --first $(or $(FIRST),1) --fresh $(or $(FRESH),0) \
		$(if $(NAMESPACES),--namespaces $(NAMESPACES)) $(if $(PARTITIONED),--partitioned $(PARTITIONED))

# Coverage counters prevent inlining across codegen units.
fuzz: setup-build ## fuzz the parsers of untrusted input: SECONDS (60) for each of TARGETS (all)
	CARGO_INCREMENTAL=0 CARGO_PROFILE_RELEASE_CODEGEN_UNITS=1 RUSTC_WORKSPACE_WRAPPER="$(CURDIR)/fuzz/rustc-with-counters" \
		$(CARGO) build --release --package dwell-fuzz --features libfuzzer
	fuzz/run $(TARGET)/release/dwell-fuzz $(or $(SECONDS),60) $(TARGETS)

packages: setup-dist-test ## install the packages in a clean Debian system without a compiler, and follow the tutorial there
	$(MAKE) -C $(ROOT)/deploy packages
	$(SUDO) env TOOLS_DIR=$(TOOLS_DIR) packages/run $(TARGET)/packages

calendar-vectors: setup-calendar-vectors ## record what opening_hours and NumPy compute, for the tests of calendars
	$(TOOLS_DIR)/calendar-vectors/bin/python calendar-rules/record

cron-vectors: setup-cron-vectors ## record when robfig/cron, Spring and Quartz fire, for the tests of cron dialects
	cron-dialects/record

holiday-vectors: setup-holiday-rules ## record how recurring-ical-events expands rules, for the tests of holiday files
	$(TOOLS_DIR)/holiday-rules/bin/python holiday-rules/record

deep: ## run what CI leaves out: fresh property cases and seeds, load tests, the fault harness, fuzzing, instruction counts
	$(MAKE) -C $(ROOT) test PROPTEST_RNG_SEED=$$(date +%s)
	$(MAKE) -C $(ROOT) test-cluster SELECTED='test(::deep::)'
	$(MAKE) simulation SEEDS=150 FRESH=1
	$(MAKE) -C $(ROOT)/jepsen short
	$(MAKE) fuzz
	$(MAKE) -C $(ROOT)/bench instructions
