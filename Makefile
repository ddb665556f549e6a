# Two commands do everything on a fresh Debian machine with Rust:
#
#   make demo   three emulated hosts form a cluster, run a Linux guest, lose their leader
#   make test   the tests, with two lab scenarios
#
# Both install their dependencies (`make setup`): Debian packages and cargo-nextest.

SHELL := /bin/bash
.SHELLFLAGS := -eu -o pipefail -c
.DEFAULT_GOAL := help
SUDO := $(shell [ "$$(id -u)" = 0 ] || echo sudo)
LAB := target/debug/lab
STAMP := target/.setup-done
SECONDS := 60
SEEDS := 0..100
SITES := 200
MINUTES :=
ARGS :=
PACKAGED := -p hostd -p vmm -p watchdog -p netd -p tools -p dwh -p backup-worker --features hostd/jemalloc
SCENARIOS := package(lab) and test(/^scenarios::/)
# The tests link to optimised libraries (ADR 32). The extra thread is for the simulation: see .config/nextest.toml.
NEXTEST := RUSTC_WORKSPACE_WRAPPER=$(CURDIR)/.ci/rustc-wrapper cargo nextest run --workspace --cargo-profile dev \
	--test-threads $$(($$(nproc) + 1))

# hostd embeds the portal bundle if it exists. Without Node.js, hostd is built without the portal.
PORTAL := $(if $(wildcard portal/build),portal/build --if-possible)

.PHONY: help setup build package demo s3-server test test-lab test-ovirt test-fast lint lint-sources semver shows bench storage-model block-model history-model failover-sim fuzz-lock fuzz fuzz-planted clean-lab

help: ## List the targets
	@awk -F ':.*## ' '/^[a-z-]+:.*## / { printf "  make %-12s %s\n", $$1, $$2 }' $(MAKEFILE_LIST)

setup: $(STAMP) ## Install what this project needs (Debian packages, cargo-nextest)

$(STAMP): lab/packages.txt lab/setup.sh
	@lab/setup.sh "$(SUDO)"
	@mkdir -p target && touch $@

build: setup ## Build all binaries
	$(PORTAL)
	cargo build --workspace --bins

# Selecting by -p keeps the features of the simulation (mutants, tokio's test-util) out of the package.
package: setup ## A Debian package for hosts, below target/package
	$(PORTAL)
	cargo build --release $(PACKAGED) --bins
	hostd/packaging/package target/release target/package

# Leaves out the simulation but keeps its feature, so that `make build` reuses these artifacts.
demo: setup ## Run a failover demo on three emulated hosts
	$(PORTAL)
	cargo build --workspace --exclude jepsen --exclude jepsen-bench --features statemachine/mutants --bins
	$(SUDO) $(LAB) demo

# Without conda-forge the installation fails, and .config/test-filter reports the S3 tests as skipped.
s3-server:
	-. .ci/tools.sh; need_seaweedfs

test: setup s3-server ## Clippy and the tests of each commit; two run in emulated hosts
	$(PORTAL)
	$(NEXTEST) -E "$$(.config/test-filter)"

test-lab: setup ## The other lab tests: the package, import, migration, hot plug, suspend, networks
	$(PORTAL)
	$(NEXTEST) --run-ignored only -E '$(SCENARIOS)'

test-ovirt: build ## All tests with oVirt's clients, of which `make test` runs a part
	$(SUDO) tools/tests/ovirt/run target/debug

test-fast: setup s3-server ## Tests that need no emulator
	$(PORTAL)
	$(NEXTEST) -E "not ($(SCENARIOS)) and $$(.config/test-filter)"

lint: lint-sources fuzz-lock ## Format, clippy, scripts, dependencies, the portal's types and rules
	cargo clippy --workspace --all-targets -- -D warnings
	cargo check --manifest-path fuzz/Cargo.toml --target-dir target/fuzz-check

# The checks that compile no Rust.
lint-sources:
	cargo fmt --all --check
	workspace-hack/update --check
	.ci/check-executables
	! cargo tree $(PACKAGED) --edges normal --format '{p} {f}' | grep -E 'mutants|test-util|fuzzing'
	portal/lint
	.ci/lint-extra

semver: ## Compare the public Rust API with each release
	. .ci/tools.sh && need_cargo_semver_checks && python3 -B tools/semver/check.py

shows: build ## The long runs behind docs/reference/measurements.md (over three hours)
	for scenario in demo join guest first-boot uefi screen import netboot agent storage domains outage q35 migrate network network-debian cloud-image vlan security-groups inbound host-loss plug overcommit numa suspend restart failover lease minority recover clocks poweroff; do $(SUDO) $(LAB) show $$scenario; done

bench: setup ## Disks, NICs and migration beside their peers, without KVM; ARGS=--help lists the options
	command -v fio >/dev/null || $(SUDO) apt-get install -y -qq --no-install-recommends fio >&2
	cargo build --release -p vmm-bench
	$(SUDO) target/release/vmm-bench $(ARGS)

storage-model: setup ## Random storage commands against a content model, for SEEDS (0..100) but at most MINUTES
	QUORATE_MODEL_SEEDS=$(SEEDS) QUORATE_MODEL_MINUTES=$(MINUTES) $(NEXTEST) --profile long -E 'test(/^storage::model::/)'

block-model: setup ## Random disk requests against a byte array, for SEEDS (0..100) but at most MINUTES
	QUORATE_MODEL_SEEDS=$(SEEDS) QUORATE_MODEL_MINUTES=$(MINUTES) $(NEXTEST) --profile long --no-capture \
		-E 'package(vmm) and test(/::block::model::random_requests/)'

failover-sim: setup ## Failover predictions against a simulated host failure, for SITES (200) random sites
	QUORATE_FAILOVER_SITES=$(SITES) $(NEXTEST) --profile long --no-capture \
		-E 'package(jepsen) and test(failover_happens_as_predicted)'

history-model: setup ## Reports and oVirt's views against the record of a scripted site, for MINUTES (60)
	QUORATE_HISTORY_MINUTES=$(or $(MINUTES),60) $(NEXTEST) --profile long --no-capture --run-ignored only \
		-E 'test(/^history::long::/)'

# The fuzz crate is outside the workspace, and would otherwise resolve other versions than the product has.
fuzz-lock:
	cp Cargo.lock fuzz/Cargo.lock

fuzz: setup fuzz-lock ## Every fuzz target for SECONDS (60)
	cargo fuzz --version >/dev/null 2>&1 || cargo install --locked cargo-fuzz
	for target in $$(cargo fuzz list --fuzz-dir fuzz); do \
		RUSTC_BOOTSTRAP=1 RUSTFLAGS= cargo fuzz run --fuzz-dir fuzz $$target -- -max_total_time=$(SECONDS) -print_final_stats=1 || exit 1; \
	done

fuzz-planted: setup fuzz-lock ## Check that the VMM's fuzz targets find planted bugs
	cargo fuzz --version >/dev/null 2>&1 || cargo install --locked cargo-fuzz
	fuzz/planted/run

clean-lab: ## Stop the lab and delete its disks
	-$(SUDO) $(LAB) down
	rm -rf .lab
