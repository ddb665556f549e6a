# Two commands do everything on a fresh Debian machine with Rust and Node.js:
#
#   make demo   three emulated hosts form a cluster, run a Linux guest, lose their leader
#   make test   the tests of each commit
#
# Each target installs only the Debian packages that it needs (jepsen/lab/packages.txt), and leaves no service on.

SHELL := /bin/bash
MAKEFLAGS += --no-print-directory
.SHELLFLAGS := -eu -o pipefail -c
.DEFAULT_GOAL := help
SUDO := $(shell [ "$$(id -u)" = 0 ] || echo sudo)
LAB := target/debug/lab
SETUP := jepsen/lab/setup.sh "$(SUDO)"
PHASE := .ci/phase
SECONDS := 60
SEEDS := 0..100
SITES := 200
MINUTES :=
ARGS :=
PACKAGED := -p hostd -p vmm -p watchdog -p netd -p tools -p dwh -p backup-worker --features hostd/jemalloc
# The newest glibc that the packages may need: that of EL9. SYSROOT links against another glibc than this machine's.
GLIBC := 2.34
SYSROOT :=
# cargo does not notice a change of the sysroot, so each glibc has its own directory.
PACKAGE_BUILD := $(or $(CARGO_TARGET_DIR),target)$(if $(SYSROOT),/glibc-$(GLIBC))
VERSION := $(shell sed -n '/^\[workspace.package\]/,/^\[/ s/^version = "\(.*\)"/\1/p' Cargo.toml)
LAST_RELEASE := 07bce190
# The demo uses an installed package of this version. Set this to another directory, or to nothing for a build from source.
DEMO_PROGRAMS = $(if $(filter $(VERSION),$(shell /usr/bin/hostd --version 2>/dev/null)),/usr/bin)
SCENARIOS := package(lab) and test(/^scenarios::/)
# A nextest filter. `all()` includes the slow tests, which are otherwise left to the long suites.
TESTS = $(shell .ci/suites filter)
# The tests link to optimized libraries (ADR 32).
NEXTEST := cargo nextest run --workspace --cargo-profile dev
# Runs the phases of a target, each as soon as its prerequisites allow.
IN_PARALLEL := $(MAKE) --jobs 3

# hostd embeds the portal bundle if it exists. Without Node.js, hostd is built without the portal.
PORTAL := $(if $(wildcard portal/build),portal/build --if-possible)

.PHONY: help setup setup-build dependencies bundle build package package-check demo demo-packages demo-build \
	demo-run s3-server test test-packages test-build test-run timed-lint test-rotation test-release test-lab test-ovirt \
	test-fast lint lint-sources semver shows bench storage-model block-model history-model failover-sim fuzz-lock \
	fuzz-check cargo-fuzz fuzz fuzz-planted clean-lab root

help: ## List the targets
	@awk -F ':.*## ' '/^[a-z-]+:.*## / { printf "  make %-14s %s\n", $$1, $$2 }' $(MAKEFILE_LIST)

setup: ## Install what `make test` needs (Debian packages, cargo-nextest)
	@$(SETUP) build demo test

setup-build:
	@$(SETUP) build

dependencies: setup-build
	@$(PHASE) "restore cached dependencies" .ci/dependency-cache restore

bundle: setup-build
	@$(PHASE) "bundle the portal" $(PORTAL)

build: dependencies bundle demo-packages ## Build all binaries, and install what the lab needs
	cargo build --workspace --bins

# Selecting by -p keeps the features of the simulation (mutants, tokio's test-util) out of the package.
package: bundle ## The .deb and the .rpm for hosts, with apt and dnf metadata, in target/package
	@$(SETUP) package
	$(if $(SYSROOT),hostd/packaging/sysroot/run "$(SYSROOT)") cargo build --release --target-dir "$(PACKAGE_BUILD)" $(PACKAGED) --bins
	hostd/packaging/notices $(PACKAGED) >"$(PACKAGE_BUILD)/third-party-notices"
	hostd/packaging/package --format all --glibc $(GLIBC) --deb-compression xz \
		--notices "$(PACKAGE_BUILD)/third-party-notices" "$(PACKAGE_BUILD)/release" target/package
	hostd/packaging/repository target/package

# Development builds have debug assertions and the features of the tests, which can hide an error in the package's code.
package-check: bundle
	cargo check --release $(PACKAGED) --bins

demo: ## Run a failover demo on three emulated hosts
	@echo "demo: $(if $(DEMO_PROGRAMS),using the programs in $(DEMO_PROGRAMS); only the lab is compiled,on two cores the first run compiles for about 14 minutes)."
	@echo "demo: the emulated hosts then run for about 4 minutes. A later run takes only those."
	@DRY_RUN=1 $(SETUP) build demo
	@$(SUDO) true # Any password prompt comes before the compiler's output.
	@$(SETUP) build
	@.ci/timings $(IN_PARALLEL) demo-run

demo-packages: setup-build
	@$(PHASE) "install the emulator" $(SETUP) demo

# `--workspace` resolves the features that `make test` has, which therefore reuses every artifact. One call of cargo
# keeps both cores busy while `statemachine` compiles.
demo-build: dependencies $(if $(DEMO_PROGRAMS),,bundle)
	@$(PHASE) "compile" cargo build --workspace --bin lab \
		$(if $(DEMO_PROGRAMS),,$(addprefix --bin ,hostd quorate vmm dwhd quorate-netd quorate-watchdog))

demo-run: demo-build demo-packages
	@$(PHASE) "download the guests' images" $(SUDO) $(LAB) fetch
	@$(PHASE) "run the demo" $(SUDO) env QUORATE_PROGRAMS="$(DEMO_PROGRAMS)" $(LAB) demo

# Without conda-forge the installation fails, and .config/test-filter reports the S3 tests as skipped.
s3-server:
	-. .ci/tools.sh; need_seaweedfs

test: ## Clippy and the tests of each commit; one runs in an emulated host
	@DRY_RUN=1 $(SETUP) build demo test
	@echo "setup: other tools go into target/tools (.ci/tools.sh) and portal/node_modules"
	@$(SETUP) build
	@.ci/timings $(IN_PARALLEL) test-run

test-packages: setup-build
	@$(PHASE) "install packages and tools" $(MAKE) setup s3-server

test-build: dependencies bundle
	@$(PHASE) "compile and run clippy" .ci/build-tests

timed-lint: test-packages bundle
	@$(PHASE) "lint the sources" $(MAKE) lint-sources

test-run: test-build test-packages $(BESIDE_BUILD)
	@.ci/run-tests '$(TESTS)'

test-fast: ## Tests that need no emulator
	@$(MAKE) test TESTS='$(TESTS) and not ($(SCENARIOS))'

root:
	@[ -z "$(SUDO)" ] || { echo "the long suites create namespaces; run this target as root" >&2; exit 1; }

test-rotation: root setup s3-server build ## The long suites whose turn it is, for at most MINUTES (12)
	@$(PHASE) "long suites" .ci/suites rotate --minutes $(or $(MINUTES),12) $(ARGS)

test-release: root setup s3-server build ## All long suites (.ci/suites.toml), or those named in ARGS; resumes an earlier run
	@set -f; .ci/suites run $(ARGS)

test-lab: ## The long suites that run in the lab
	@$(MAKE) test-release ARGS='lab-*'

test-ovirt: setup build ## All tests with oVirt's clients, as in the suites `ovirt-*`
	$(SUDO) tools/tests/ovirt/run target/debug

lint: lint-sources fuzz-check ## Format, clippy, scripts, dependencies, the portal's types and rules
	cargo clippy --workspace --all-targets -- -D warnings

# The checks that compile no Rust.
lint-sources:
	cargo fmt --all --check
	common/workspace-hack/update --check
	.ci/check-executables
	! cargo tree $(PACKAGED) --edges normal --format '{p} {f}' | grep -E 'mutants|test-util|fuzzing'
	portal/lint
	.ci/lint-extra

# The explicit release type overrides the version numbers, by which 0.5 could break the API of 0.4.
semver: ## Compare the API of quorate-client with the last release
	. .ci/tools.sh && need_cargo_semver_checks && \
		cargo-semver-checks semver-checks --package quorate-client --baseline-rev $(LAST_RELEASE) --release-type minor

shows: setup build ## The long runs behind docs/development/measurements.md (over three hours)
	for scenario in demo join guest first-boot uefi screen import netboot agent storage domains outage q35 migrate network network-debian cloud-image vlan security-groups inbound host-loss plug overcommit numa suspend restart failover lease minority recover clocks poweroff; do $(SUDO) $(LAB) show $$scenario; done

bench: ## Disks, NICs and migration beside their peers, without KVM; ARGS=--help lists the options
	$(SETUP) build demo test bench >&2
	cargo build --release -p vmm-bench
	$(SUDO) target/release/vmm-bench $(ARGS)

storage-model: setup ## Random storage commands against a content model, for SEEDS (0..100) but at most MINUTES
	QUORATE_MODEL_SEEDS=$(SEEDS) QUORATE_MODEL_MINUTES=$(MINUTES) $(NEXTEST) --profile long \
		-E "test(/^storage::model::/) and $$(.config/test-filter)"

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
	cp Cargo.lock jepsen/fuzz/Cargo.lock

fuzz-check: fuzz-lock
	$(SETUP) build fuzz
	cargo check --manifest-path jepsen/fuzz/Cargo.toml --target-dir target/fuzz-check

cargo-fuzz:
	$(SETUP) build fuzz
	cargo fuzz --version >/dev/null 2>&1 || cargo install --locked --debug cargo-fuzz

fuzz: cargo-fuzz fuzz-lock ## Every fuzz target for SECONDS (60); ARGS=--help lists the options
	jepsen/fuzz/run --seconds $(SECONDS) $(ARGS)

fuzz-planted: cargo-fuzz fuzz-lock ## Check that the VMM's fuzz targets find planted bugs
	jepsen/fuzz/planted/run

clean-lab: ## Stop the lab and delete its disks
	-$(SUDO) $(LAB) down
	rm -rf .lab
