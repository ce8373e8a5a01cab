include ../tools/common.mk

CHART = $(TOOLS_DIR)/chart/bin/python check/check.py

test: setup-chart setup-alerts ## lint the chart, validate it against the Kubernetes schemas, and test the alerting rules
	$(CHART) check
	promtool check rules prometheus/dwell.rules.yaml prometheus/dwell-causes.rules.yaml
	promtool test rules prometheus/dwell.rules.test.yaml

manifests: setup-chart ## regenerate kubernetes/ from the chart
	$(CHART) manifests

# cargo-auditable records the dependencies in the binary, for the SBOM and for vulnerability scanners. Backtraces find the line
# tables through the debug link, and can read zlib only.
binary: setup-build setup-dist-binary ## build target/dist/bin/dwell with every feature, LTO and a static RocksDB, for other machines
	ROCKSDB_COMPILE=1 $(CARGO) auditable build --locked --profile dist --package dwell-cli --features full
	mkdir -p $(TARGET)/dist/bin
	cd $(TARGET)/dist/bin && objcopy --only-keep-debug --compress-debug-sections=zlib ../dwell dwell.debug
	cd $(TARGET)/dist/bin && objcopy --strip-all --add-gnu-debuglink=dwell.debug ../dwell dwell

packages: binary setup-dist ## build every package of a release in target/packages: SKIP=image
	cd $(ROOT) && SUDO=$(SUDO) deploy/packages/build $(TARGET)/dist/bin $(TARGET)/packages

# Not part of `make check`, whose result must depend on the source alone.
advisories: setup-check ## check the dependencies against the RustSec database (needs GitHub)
	cd $(ROOT) && cargo-deny --locked check advisories
