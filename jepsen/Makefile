include ../tools/common.mk

# Network namespaces and mounts need root. Results go to jepsen-results/ in the repository's root.
JEPSEN = cd $(ROOT) && $(SUDO) env "PATH=$$PATH" $(TARGET)/release/dwell-jepsen $(1) --binary $(RELEASE_SERVER) $(if $(SEED),--seed $(SEED))

## SEED repeats a run, and DWELL names another server binary.

build: release-server setup-faults
	$(CARGO) build $(RELEASE_TOOLS) --bin dwell-jepsen

short: build ## inject each fault into real servers once (about 11 minutes)
	$(call JEPSEN,suite) --short

test: disaster incidents ## run `disaster` and `incidents`, inject each fault, then several at a time for MINUTES (10)
	$(call JEPSEN,suite) --minutes $(or $(MINUTES),10)

disaster: build setup-s3 ## destroy three nodes under load and faults, and restore them from S3 (2 minutes)
	$(call JEPSEN,disaster) --nodes 3 --directory jepsen-results/disaster

incidents: build setup-s3 ## recover from outages of the bucket, a rollback and the loss of a majority, RUNS (1) times each (4 minutes)
	for incident in long-outage failovers rollback salvage; do for run in $$(seq $(or $(RUNS),1)); do \
		$(call JEPSEN,incident) $$incident || exit; \
	done; done

soak: build ## look for message loss and resource leaks under load and faults for MINUTES (120)
	$(call JEPSEN,soak) --nodes 3 --minutes $(or $(MINUTES),120)
