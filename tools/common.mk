# Definitions that every Makefile includes first. Each target installs what it needs through tools/setup.

ROOT := $(abspath $(dir $(lastword $(MAKEFILE_LIST)))/..)
TARGET := $(abspath $(or $(CARGO_TARGET_DIR),$(ROOT)/target))
export CARGO_TARGET_DIR := $(TARGET)
export TOOLS_DIR ?= $(or $(XDG_CACHE_HOME),$(HOME)/.cache)/dwell
# tools/setup installs Go, Node.js and Python only if the system's are missing or too old, so its copies take precedence.
export PATH := $(TOOLS_DIR)/go/bin:$(TOOLS_DIR)/node/bin:$(TOOLS_DIR)/python/bin:$(PATH):$(TOOLS_DIR)/bin
SUDO := $(shell [ "$$(id -u)" = 0 ] || echo sudo)

# MAKEFLAGS would limit cargo to make's number of jobs.
CARGO = MAKEFLAGS= cargo
# Cargo derives the features of dependencies from the selected packages, and compiles them again for each set. So
# targets share these selections, and narrow the build by naming programs or tests.
EVERYTHING = --workspace --features dwell-cli/full
# The server is built apart from the tools that measure it. Their dependencies would enable tokio's `test-util` in it.
RELEASE_TOOLS = --release --package dwell-bench --package dwell-jepsen

# The server under test. DWELL names another binary.
SERVER = $(abspath $(or $(DWELL),$(TARGET)/debug/dwell))
RELEASE_SERVER = $(abspath $(or $(DWELL),$(TARGET)/release/dwell))

.PHONY: help server release-server $(shell sed -n 's/^\([a-z0-9-]*\):.*/\1/p' $(firstword $(MAKEFILE_LIST)))

help:
	@awk -F ':.*## ' '/^##[^#]/ { print "\n" substr($$0, 4) } /^[a-z0-9-]+:.*## / { printf "  %-14s %s\n", $$1, $$2 }' \
		$(firstword $(MAKEFILE_LIST))

setup-%:
	@$(ROOT)/tools/setup $*

# Naming an example gives dependencies the features that they have in tests.
server: setup-build
	$(if $(DWELL),,$(CARGO) build $(EVERYTHING) --bin dwell --example failover)

release-server: setup-build
	$(if $(DWELL),,$(MAKE) -C $(ROOT) build)
