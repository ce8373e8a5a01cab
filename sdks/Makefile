include ../tools/common.mk

SDKS ?= rust python go typescript
export DWELL_BINARY = $(SERVER)
DRIVER = $(CARGO) test $(EVERYTHING) --test driver

# The conformance scenarios mostly wait for timers and failovers, so the clients run them concurrently.
test: $(SDKS) ## lint and test the clients, and run the conformance scenarios: SDKS (rust python go typescript), DWELL
	$(DRIVER) --no-run
	$(MAKE) --jobs --output-sync $(SDKS:%=conformance-%)

# The root Makefile lints and tests the Rust client.
rust: server

python: server setup-sdks setup-postgres
	python/check $(TOOLS_DIR)/sdks/bin
	celery/check $(TOOLS_DIR)/sdks/bin

go: server setup-sdk-go setup-postgres
	go/check

typescript: server setup-sdk-typescript setup-postgres
	typescript/check

conformance-rust:
	$(DRIVER)

conformance-python:
	DWELL_CONFORMANCE_PROGRAM="'$(TOOLS_DIR)/sdks/bin/python' '$(CURDIR)/python/tests/conformance.py'" $(DRIVER)

conformance-go:
	DWELL_CONFORMANCE_PROGRAM="'$(CURDIR)/go/bin/conformance'" $(DRIVER)

conformance-typescript:
	DWELL_CONFORMANCE_PROGRAM="node '$(CURDIR)/typescript/build/conformance.js'" $(DRIVER)

# The optimizing JIT compiler only slows a run this short.
java: server setup-java ## test the Spring Boot example against a three-node cluster
	JDK_JAVA_OPTIONS=-XX:TieredStopAtLevel=1 mvn --batch-mode --quiet --file $(ROOT)/examples/java test

celery-suites: server setup-celery-suites ## run the test suites of kombu and Celery with dwell://: SUITES (all)
	celery/suites $(SERVER) $(SUITES)
