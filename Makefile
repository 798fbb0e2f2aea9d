# The commands of shard-cache. `make help ALL=1` lists them.

CARGO ?= cargo
PYTHON ?= python3
# Incremental compilation slows down the first build. Set it to 1 if you repeat targets after small changes.
export CARGO_INCREMENTAL ?= 0
SCRIPTS := .ci/run .ci/fresh deploy/image.sh deploy/packages.sh deploy/debian/postinst deploy/debian/prerm \
	deploy/debian/postrm chaos/check chaos/lib.sh chaos/own_cluster.sh chaos/kill.sh chaos/pause.sh chaos/partition.sh \
	chaos/heal.sh chaos/slow.sh chaos/restart.sh chaos/rolling-restart.sh chaos/scale.sh chaos/flap.sh chaos/starve.sh \
	chaos/storm.sh chaos/stranger.sh chaos/move.sh chaos/burst.sh chaos/cases.sh chaos/run.sh chaos/mutants.sh \
	chaos/smoke.sh chaos/processes chaos/soak chaos/figures chaos/tests/interrupted.sh chaos/tests/scripts.sh chaos/tests/views.sh

# If a static C library is installed (glibc's libc.a), the optimised binary is linked statically. It then also runs in an
# image FROM scratch. STATIC=0 links it dynamically. The explicit --target keeps these flags away from procedural macros,
# which cannot be static. Profilers need frame pointers.
HOST := $(shell rustc -vV | sed -n 's/^host: //p')
LIBC_STATIC = $(filter /%,$(shell cc -print-file-name=libc.a 2>/dev/null))
STATIC ?= $(if $(and $(filter %-linux-gnu,$(HOST)),$(LIBC_STATIC)),1,0)
STATIC_RUSTFLAGS = $(if $(filter 1,$(STATIC)), -C target-feature=+crt-static)
LINKED_RUSTFLAGS = -C force-frame-pointers=yes$(STATIC_RUSTFLAGS)
# DEBUG=1 adds line numbers and inlined functions to the optimised binary. `line-tables-only` would omit module names.
ifeq ($(DEBUG),1)
export CARGO_PROFILE_RELEASE_DEBUG = limited
endif
# The PGO profile. It only works with the compiler version that recorded it; other versions build without a profile. The
# flag -no-pgo-warn-mismatch suppresses the warnings for functions that have changed since the recording. PROFILE=none
# builds without a profile.
PROFILE := $(CURDIR)/bench/pgo/rustc-$(shell rustc -vV | sed -n 's/^release: //p')-$(HOST).profdata
RELEASE_RUSTFLAGS = $(LINKED_RUSTFLAGS)$(if $(wildcard $(PROFILE)), -C profile-use=$(PROFILE) -C llvm-args=-no-pgo-warn-mismatch)
# If the toolchain includes its linker LLD, as those of rustup do, LLD does the link-time optimisation (LTO). Unlike rustc, it
# caches the machine code of the crates that an edit has not affected. It also merges identical functions.
LLD = $(shell rustc --print sysroot)/lib/rustlib/$(HOST)/bin/gcc-ld
CACHED_LTO = -C linker-plugin-lto -C link-arg=-B$(LLD) -C link-arg=-fuse-ld=lld -C link-arg=-Wl,--icf=safe \
	-C "link-arg=-Wl,--thinlto-cache-dir=$${CARGO_TARGET_DIR:-target}/lto,--thinlto-cache-policy=cache_size_bytes=1g,--thinlto-jobs=all"
# rustc runs faster if its allocator uses huge pages.
ifneq ($(filter %-linux-gnu,$(HOST)),)
HUGE_PAGES = MALLOC_CONF=thp:always,metadata_thp:always
endif
# Copies a binary from this folder of the target directory. It renames the copy, because a running binary cannot be overwritten.
install = cp "$${CARGO_TARGET_DIR:-target}/$(1)/shard-cache" .shard-cache.new && mv .shard-cache.new shard-cache

# Accepts exit code 77, which means that a check was skipped because a tool is missing. In CI, it is a failure.
# tests/full.py learns of the skip through the file SKIP_MARKER.
OR_SKIPPED = || { [ $$? = 77 ] && [ "$$CI" != true ] && : >"$${SKIP_MARKER:-/dev/null}"; }

.DEFAULT_GOAL := help
.PHONY: help build build-sim measure bench-redis run-local quick stop-local docker deb deb-installed kubernetes installed containers chaos-smoke chaos \
	compose-variants chaos-pods chaos-mutants planted soak chaos-soak chaos-scripts chaos-views chaos-interrupted chaos-processes figures test full \
	test-long test-profiling timings upgrade proto proto-anew race fuzz sim bench-load sim-disks sim-blackouts power-cuts sim-scale sim-traffic sim-mutants model bench \
	bench-cluster bench-scale bench-memory bench-hits bench-restart bench-large bench-console build-times steady cost pgo pgo-fits observed cover fmt fmt-check lint lint-features verify readme \
	profiles prometheus redis recipes external engine ci clean

# The groups of `make help`.
define COMMON_GROUPS
Start here: run-local stop-local build test docker chaos-smoke
Develop: build-sim fmt lint ci proto sim redis upgrade clean help
Release: full measure pgo deb
endef
# The further groups of `make help ALL=1`. A target with a description that is in no group appears at the end.
define OTHER_GROUPS
Check: verify external readme cover
Simulate: sim-disks sim-blackouts sim-mutants sim-scale sim-traffic model race fuzz test-long
Inject faults: soak chaos chaos-soak chaos-processes chaos-mutants chaos-scripts chaos-views chaos-interrupted power-cuts
Package and integrate: deb-installed containers compose-variants kubernetes engine installed prometheus recipes profiles test-profiling
Measure: bench-load bench-cluster bench-scale bench bench-memory bench-hits bench-restart bench-large bench-console bench-redis build-times steady cost observed timings figures
endef

help: export HELP_GROUPS = $(COMMON_GROUPS)
help: export HELP_OTHER_GROUPS = $(if $(filter 1,$(ALL)),$(OTHER_GROUPS))
help: ## Show the common targets (ALL=1 shows all)
	@awk -f scripts/help.awk $(MAKEFILE_LIST)

build: ## Build the optimised binary ./shard-cache (DEBUG=1 adds debug information)
	@[ -e "$(PROFILE)" ] || echo "No PGO profile $(notdir $(PROFILE)): the node will be slower. Run \`make pgo\` to record one."
	$(HUGE_PAGES) RUSTFLAGS="$(RELEASE_RUSTFLAGS)" $(CARGO) rustc --release --locked --target $(HOST) --package shard-cache \
		--bin shard-cache -- $(if $(wildcard $(LLD)/ld.lld),$(CACHED_LTO))
	@$(call install,$(HOST)/release)
	@[ ! -e "$(PROFILE)" ] || ! command -v $(PYTHON) >/dev/null || $(PYTHON) bench/pgo/fits "$(PROFILE)" shard-cache || true

# Compiles the program with the profile `sim` and these flags of Cargo. Only the last crate gets the flag for static linking,
# so that other builds with this profile can share dependencies that have the same features.
compile_sim = $(HUGE_PAGES) CARGO_INCREMENTAL=1 BUILD_PROFILE=sim $(CARGO) rustc --profile sim --locked --package shard-cache \
	--bin shard-cache $(1) --$(STATIC_RUSTFLAGS)
build-sim: ## Build ./shard-cache for tests under load: optimised, with assertions, and quick to rebuild
	$(call compile_sim)
	@$(call install,sim)

# The target that builds the node for `redis`, `prometheus` and `chaos-processes`. `make full` sets it to `build`.
NODE_BUILD ?= build-sim

# The inputs of the binary. It is up to date if none of these files is newer.
SOURCES = Cargo.toml Cargo.lock .cargo program src crates proto membership/src membership/Cargo.toml client/src client/Cargo.toml \
	bench/src bench/Cargo.toml bench/pgo
run-local: ## Start three nodes on this machine, write a key through one and read it through another
	@# Use the optimised binary of `make build` if it is up to date. Otherwise build an unoptimised one, which is faster.
	@if ./shard-cache version 2>/dev/null | grep -q '^build: fast' && [ -z "$$(find $(SOURCES) -newer shard-cache | head -n 1)" ]; \
	then echo "./shard-cache is up to date"; else $(MAKE) --no-print-directory quick; fi
	./shard-cache local status 2>/dev/null || ./shard-cache local up -n 3
	./shard-cache local demo

quick:
	@echo "compiling an unoptimised binary; the first build takes minutes"
	$(HUGE_PAGES) $(CARGO) build --locked --no-default-features --package shard-cache --bin shard-cache
	@$(call install,debug)

stop-local: ## Stop the local nodes and remove their files
	@if [ -x ./shard-cache ]; then ./shard-cache local down; else echo "./shard-cache does not exist, so no nodes are running"; fi

docker: build ## Build the image shard-cache:latest from ./shard-cache, without pulling any image
	deploy/image.sh

containers: docker ## Test the image and docker-compose.yml with a Docker engine
	$(PYTHON) tests/containers.py

compose-variants: docker ## Test the profiles and additions of docker-compose.yml, and deploy/Dockerfile; needs root
	@CARGO="$(CARGO)" $(PYTHON) tests/compose_variants.py $(OR_SKIPPED)

chaos-smoke: docker ## Kill, pause and partition containers under load, and check that no acknowledged write is lost
	chaos/smoke.sh

CASES ?=
chaos: docker ## Run all chaos cases on containers, and write chaos/out/report.html (CASES="--only kill --only split")
	chaos/run.sh $(CASES)

chaos-pods: docker # Run only the chaos cases for deploy/kubernetes
	chaos/run.sh --only pods --only pods-full --only replica-sets --output chaos/out-pods

chaos-mutants: ## Build a node with planted bugs, and check that the chaos cases detect each bug
	chaos/mutants.sh

PLANTED = $${CARGO_TARGET_DIR:-target}/planted
planted: # Build the node with planted bugs, without replacing ./shard-cache
	$(call compile_sim,--features planted-bugs)
	@mkdir -p "$(PLANTED)" && strip -o "$(PLANTED)/shard-cache" "$${CARGO_TARGET_DIR:-target}/sim/shard-cache"

SEED ?=
SOAK ?=
ifeq ($(MINUTES)$(SEED),)
soak: build ## Run local nodes through 180 million operations, past their default bounds, and check every reply (SOAK="room full")
	$(if $(filter-out nearly-full,$(or $(SOAK),all)),chaos/soak $(filter-out nearly-full,$(SOAK)))
	$(if $(filter nearly-full,$(or $(SOAK),nearly-full)),$(PYTHON) tests/nearly_full.py)
else
soak: chaos-soak
endif

chaos-soak: docker ## Run random chaos cases for an hour (MINUTES=10, SEED=7), and check for memory and file descriptor leaks
	chaos/run.sh --minutes $(or $(MINUTES),60) $(if $(SEED),--seed $(SEED))

chaos-scripts: docker ## Test the fault scripts, including their cleanup after signals
	chaos/tests/scripts.sh

chaos-views: docker ## Drop gossip in one direction, and check that `cluster status` reports both membership views
	chaos/tests/views.sh

deb: build ## Build a Debian package and a tarball in dist/, with systemd service, manual pages and completions
	deploy/packages.sh

deb-installed: deb ## Install the Debian package and the tarball in containers with systemd, as the manual says; needs root
	@$(PYTHON) tests/packages.py $(OR_SKIPPED)

kubernetes: docker ## Apply, scale and restart deploy/kubernetes on Kubernetes in a container; needs root and micromamba
	@$(PYTHON) tests/kubernetes.py $(OR_SKIPPED)

installed: ## Test `cargo install`, and the client as a git dependency of another program
	CARGO="$(CARGO)" $(PYTHON) tests/installed.py

chaos-interrupted: docker ## Interrupt the smoke test at different times, and check that it leaves nothing behind
	chaos/tests/interrupted.sh

chaos-processes: $(NODE_BUILD) ## Inject faults into local processes under load, and check that no acknowledged write is lost
	chaos/processes
	chaos/processes --data-dirs --min-during 0.1 rolling-restart kills scale split pause away-overflow

power-cuts: docker ## Cut the power of three containers ten times with each sync policy, and check their data; needs root
	@$(PYTHON) tests/power_cuts.py $(OR_SKIPPED)

figures: build ## Measure slot reconfiguration, and update the table in chaos/reconfiguration-figures.md
	chaos/figures --write chaos/reconfiguration-figures.md

test: ## Run the tests; needs Rust, a C compiler and Python 3 (creates a virtual environment in .venv)
	@CARGO="$(CARGO)" $(PYTHON) tests/run.py

PARTS ?=
FULL = CARGO="$(CARGO)" $(PYTHON) tests/full.py$(if $(filter 1,$(ANEW)), --anew)
full: ## Run or resume the correctness checks of a release, which takes hours (PARTS="race sim", ANEW=1)
	@$(FULL) $(PARTS)

measure: ## Run or resume the speed and memory checks of a release; needs an idle machine (PARTS=cost, ANEW=1)
	@$(FULL) --measure $(PARTS)

test-long: ## Run the slow tests: all scenarios in the simulator, large memberships, more property test cases
	PROPTEST_CASES=20000 $(CARGO) test --profile sim --locked --no-fail-fast --package shard-cache-sim --package shard-cache-checker --package shard-cache-membership -- --include-ignored

test-profiling: ## Run the tests of profiling and allocator statistics, which need the feature `profiling`
	$(CARGO) test --locked --package shard-cache --package shard-cache-runtime --lib --test blackbox -- profil allocator

timings: ## Run the timing tests sequentially; needs an idle machine
	$(CARGO) test --workspace --locked --no-default-features --test timings -- --test-threads 1

proto: ## Regenerate proto/src/generated after a change to a .proto file
	CARGO="$(CARGO)" $(PYTHON) scripts/proto.py

proto-anew: # Check that the generator reproduces the committed code
	CARGO="$(CARGO)" $(PYTHON) scripts/proto.py --anew

race: ## Explore thread interleavings of the store and the pending table with shuttle, and with ThreadSanitizer on nightly
	$(CARGO) test --locked --package shard-cache-replication --features race --test race
	@if [ -e "$$(rustc +nightly --print sysroot 2>/dev/null)/lib/rustlib/src/rust/library/Cargo.lock" ]; then \
		RUSTFLAGS="-Zsanitizer=thread" $(CARGO) +nightly test --locked -Zbuild-std --target $(HOST) \
			--package shard-cache-core --package shard-cache-replication --lib store; \
	else \
		echo "ThreadSanitizer: not run; it needs a nightly toolchain with rust-src (rustup toolchain install nightly -c rust-src)"; \
	fi

UPGRADE ?=
upgrade: ## Test a rolling upgrade from the last release and a downgrade under load, without loss of acknowledged writes
	@CARGO="$(CARGO)" $(PYTHON) tests/upgrade.py $(UPGRADE) $(OR_SKIPPED)

# Coverage instrumentation for libFuzzer. Works with stable Rust.
FUZZ_RUSTFLAGS = --cfg fuzzing -Ccodegen-units=1 -Cpasses=sancov-module -Cllvm-args=-sanitizer-coverage-level=4 \
	-Cllvm-args=-sanitizer-coverage-inline-8bit-counters -Cllvm-args=-sanitizer-coverage-pc-table \
	-Cllvm-args=-sanitizer-coverage-trace-compares
FUZZ = $${CARGO_TARGET_DIR:-target}/fuzz
FUZZED = $(notdir $(basename $(wildcard tests/fuzz/fuzz_targets/*.rs)))
fuzz: ## Fuzz the parsers of untrusted input, ten minutes each (MINUTES=1 FUZZED=gossip); needs a C++ compiler
	RUSTFLAGS="$(FUZZ_RUSTFLAGS)" $(CARGO) build --release --locked --manifest-path tests/fuzz/Cargo.toml --target $(HOST) --target-dir "$(FUZZ)"
	@set -e; for name in $(FUZZED); do \
		echo "$$name"; mkdir -p "$(FUZZ)/found/$$name"; \
		(cd "$(FUZZ)/found/$$name" && ../../$(HOST)/release/$$name -max_total_time=$$(($(or $(MINUTES),10) * 60)) . \
			"$(CURDIR)/tests/fuzz/seeds/$$name"); \
	done

sim: ## Simulate 300 clusters for five minutes each with random faults, and check the consistency guarantees
	$(CARGO) run --profile sim --locked --package shard-cache-sim -- sweep --seeds 300 --minutes 5 --jobs 2 --twice-every 30 --gate
	$(CARGO) run --profile sim --locked --package shard-cache-sim -- sweep --scarce --seeds 200 --minutes 1 --jobs 2 --twice-every 30
	$(CARGO) run --profile sim --locked --package shard-cache-sim -- sweep --one-fault --seeds 100 --seconds 30 --jobs 2 --twice-every 30
	$(CARGO) run --profile sim --locked --package shard-cache-sim -- sweep --replica-sets --seeds 200 --minutes 2 --jobs 2 --twice-every 30
	$(CARGO) run --profile sim --locked --package shard-cache-sim -- sweep --local-reads --seeds 100 --minutes 1 --jobs 2 --twice-every 30
	$(CARGO) run --profile sim --locked --package shard-cache-sim -- sweep --incidents --seeds 900 --jobs 2 --twice-every 31

sim-disks: ## Like `sim`, with data directories, disk faults, and crashes of all nodes at once
	$(CARGO) run --profile sim --locked --package shard-cache-sim -- sweep --disks --seeds 300 --minutes 2 --jobs 2 --twice-every 30
	$(CARGO) run --profile sim --locked --package shard-cache-sim -- sweep --disks --replica-sets --seeds 100 --minutes 2 --jobs 2 --twice-every 30

sim-blackouts: ## Like `sim-disks`, and several machines lose power at once
	$(CARGO) run --profile sim --locked --package shard-cache-sim -- sweep --blackouts --seeds 300 --minutes 2 --jobs 2 --twice-every 30

LOAD ?=
# Accepts exit code 1, which means that a goal is missed. Keeps other exit codes.
OR_MISSED = || { code=$$?; [ $$code = 1 ] || (exit $$code); }
bench-load: build ## Compare clusters with Redis, Valkey, memcached, etcd and a minimal server, and write bench/RESULTS.md (LOAD="--quick")
	PYTHONPATH=bench:tests:tests/redis $(PYTHON) -B -m unittest --quiet comparison.tests
	$(CARGO) build --release --locked --package shard-cache-bench-driver
	$(PYTHON) bench/compare-systems $(LOAD)
	$(if $(findstring --only,$(LOAD)),,{ $(PYTHON) bench/cluster $(or $(filter --quick,$(LOAD)),--write) $(OR_MISSED); } $(OR_SKIPPED))

CLUSTER ?= --write
bench-cluster: build ## Compare clusters with a replicated Valkey in failover, memory, CPU time and job queues, and write bench/CLUSTER.md (CLUSTER="--quick")
	$(PYTHON) bench/cluster $(CLUSTER) $(OR_SKIPPED)

SCALE ?= --write
bench-scale: build ## Measure clusters of 3 to 48 nodes, and write bench/SCALING.md (SCALE="--only costs")
	$(PYTHON) bench/scale $(SCALE)

NODES ?= 1000
sim-scale: ## Simulate membership with a thousand nodes (NODES=250), and update the table in sim/scale.md
	$(CARGO) run --profile sim --locked --package shard-cache-sim -- scale --nodes $(NODES) --write sim/scale.md

sim-traffic: ## Simulate clusters of up to 200 complete nodes, and update the table in sim/traffic.md
	$(CARGO) run --profile sim --locked --package shard-cache-sim -- traffic --write sim/traffic.md

sim-mutants: ## Plant known bugs in simulated nodes and in the models of disks, writes and reads, and check that each is detected
	$(CARGO) run --profile sim --locked --package shard-cache-sim -- mutants --seeds 200 --jobs 2
	$(MODEL) --mutants --disks --seeds 400000
	$(WRITE_MODEL)
	$(READ_MODEL)

MODEL = $(CARGO) run --quiet --profile sim --locked --package slot-model --
WRITE_MODEL = $(CARGO) run --quiet --profile sim --locked --package slot-model --bin write-model
READ_MODEL = $(CARGO) run --quiet --profile sim --locked --package slot-model --bin read-model
model: ## Model-check the reconfiguration of one slot, the writes of one key and local reads, also with planted bugs
	$(MODEL) --seeds 200000
	$(MODEL) --exhaustive --depth 7
	$(MODEL) --mutants --seeds 400000
	$(WRITE_MODEL)
	$(READ_MODEL)

bench: ## Run microbenchmarks of the store and the rest of the hot path (criterion)
	$(CARGO) bench --locked --package shard-cache --features criterion --bench hot_path

bench-memory: build ## Check memory per entry, and resident memory in ten minutes of churn (MINUTES=2)
	@failed=0; \
	$(PYTHON) bench/entry-memory $(OR_SKIPPED) || failed=1; \
	$(PYTHON) bench/churn --minutes $(or $(MINUTES),10) || failed=1; \
	exit $$failed

TRACES ?=
HITS ?=
bench-hits: build ## Check misses at equal memory relative to Redis, Valkey and memcached, on seeded workloads or TRACES=DIR
	@$(PYTHON) bench/hits $(if $(TRACES),--traces "$(TRACES)") $(HITS) $(OR_SKIPPED)

bench-restart: build ## Check the time of a restart from a data directory, and what the directory costs in CPU time and latency
	$(PYTHON) bench/restart

LARGE ?=
bench-large: build ## Check the cost of commands on a million elements, and of a key of 100 MiB (LARGE="--before BINARY")
	$(PYTHON) bench/large-values $(LARGE)

bench-console: build ## Check that an open console page costs a node at most 0.5 % of a core
	$(PYTHON) bench/console

bench-redis: build ## Check how long Redis clients wait in a failover, and the time of an import
	@failed=0; \
	CARGO="$(CARGO)" $(PYTHON) tests/redis/failover.py $(OR_SKIPPED) || failed=1; \
	$(PYTHON) tests/redis/moving.py --only speed $(OR_SKIPPED) || failed=1; \
	exit $$failed

steady: build ## Check errors and latency (p50 1 ms, p95 5 ms, p99 10 ms) of one node at 10000 requests/s and three at 30000 for a minute
	bench/steady

cost: build ## Check the CPU time of a quorum operation relative to that of the load generator
	$(PYTHON) bench/cost

COUNTING = $${CARGO_TARGET_DIR:-$(CURDIR)/target}/pgo
pgo: ## Record the PGO profile, once per release; needs llvm-profdata and redis-benchmark
	RUSTFLAGS="$(LINKED_RUSTFLAGS) -C profile-generate" $(CARGO) build --release --locked --target $(HOST) \
		--target-dir "$(COUNTING)" --package shard-cache --bin shard-cache
	bench/pgo/record --binary "$(COUNTING)/$(HOST)/release/shard-cache" --output "$(PROFILE)"

BEFORE ?= 66ba8b4d
build-times: ## Time builds in fresh clones and after an edit, relative to an earlier commit (BEFORE=COMMIT)
	$(PYTHON) bench/build-times $(BEFORE)

pgo-fits: build # Check that the PGO profile matches the current dependencies and features
	$(PYTHON) bench/pgo/fits "$(PROFILE)" shard-cache

observed: build ## Check that tracing 1 % of the requests and one scrape per second add at most 5 % CPU time per operation
	bench/observed

cover: ## Measure test coverage; needs cargo-llvm-cov and the llvm-tools component
	@if $(CARGO) llvm-cov --version >/dev/null 2>&1; then \
		$(CARGO) llvm-cov --workspace --locked --summary-only; \
	else \
		echo "coverage needs cargo-llvm-cov and llvm-tools:" >&2; \
		echo "  rustup component add llvm-tools && cargo install cargo-llvm-cov" >&2; \
		exit 1; \
	fi

fmt: ## Format the code
	$(CARGO) fmt --all
	$(CARGO) fmt --manifest-path tests/fuzz/Cargo.toml
	$(CARGO) fmt --manifest-path tests/redis/redis-rs/Cargo.toml

fmt-check:
	$(CARGO) fmt --all --check
	$(CARGO) fmt --manifest-path tests/fuzz/Cargo.toml --check
	$(CARGO) fmt --manifest-path tests/redis/redis-rs/Cargo.toml --check

lint: ## Run Clippy and rustdoc, and check the licences and sources of dependencies
	$(CARGO) clippy --workspace --all-targets --locked --no-default-features -- -D warnings
	RUSTDOCFLAGS="-D warnings -A rustdoc::private_intra_doc_links" $(CARGO) doc --workspace --no-deps --locked --no-default-features --document-private-items
	$(PYTHON) scripts/dependencies.py

lint-features: # Run Clippy on code behind optional features
	$(CARGO) clippy --workspace --all-targets --features criterion,planted-bugs --locked -- -D warnings
	$(CARGO) clippy --package shard-cache-replication --features race --test race --locked -- -D warnings
	$(CARGO) clippy --package shard-cache-proto-generate --features generate --locked -- -D warnings
	$(CARGO) clippy --manifest-path tests/fuzz/Cargo.toml --target-dir "$(FUZZ)" --locked -- -D warnings

verify: fmt-check lint ## Run the formatting and lint checks

readme: ## Run the commands of the README and the manual, and compare their output
	CARGO="$(CARGO)" $(PYTHON) tests/readme.py

profiles: build ## Take profiles of a node under load with go tool pprof; skipped without Go
	@$(PYTHON) tests/profiles.py $(OR_SKIPPED)

redis: $(NODE_BUILD) ## Compare the responses of a node and a cluster with those of Redis 7.4, and test Redis clients, programs, failover and imports
	@for nodes in 1 3; do for run in oracle.py pushes.py clients.py programs.py monitoring.py; do \
		echo "tests/redis/$$run --nodes $$nodes"; $(PYTHON) tests/redis/$$run --nodes $$nodes $(OR_SKIPPED) || exit 1; \
	done; done
	@for flags in --pipelined --contended "--pipelined --contended"; do \
		echo "tests/redis/oracle.py --nodes 3 $$flags"; $(PYTHON) tests/redis/oracle.py --nodes 3 $$flags $(OR_SKIPPED) || exit 1; \
	done
	@echo tests/redis/failover.py; CARGO="$(CARGO)" $(PYTHON) tests/redis/failover.py --untimed $(OR_SKIPPED)
	@echo tests/redis/routing.py; $(PYTHON) tests/redis/routing.py $(OR_SKIPPED)
	$(PYTHON) tests/redis/large_slot.py
	$(PYTHON) tests/redis/backlog.py
	$(PYTHON) tests/redis/moving.py --untimed $(OR_SKIPPED)
	$(PYTHON) tests/redis/sources.py $(OR_SKIPPED)
	$(PYTHON) tests/redis/following.py $(OR_SKIPPED)
	$(PYTHON) tests/redis/moments.py --keys 100000 --rate 2000 $(OR_SKIPPED)
	$(PYTHON) tests/redis/jobs.py $(OR_SKIPPED)

recipes: $(NODE_BUILD) ## Test the manual's gRPC clients, HAProxy and nginx with failing nodes, and compile generated Go and Java
	@$(PYTHON) tests/recipes/run_recipes.py $(OR_SKIPPED)

prometheus: $(NODE_BUILD) ## Test metrics, alerts and dashboards with Prometheus and three nodes
	$(PYTHON) tests/prometheus.py

external: ## Run the linters for other languages: shellcheck, yamllint, oxlint, ruff, mypy
	@$(PYTHON) scripts/external.py $(SCRIPTS)

engine: ## Run the checks that need a Docker engine; skipped if none answers
	@if docker info >/dev/null 2>&1; then \
		$(MAKE) containers chaos-smoke chaos-scripts chaos-views; \
	else \
		echo "no Docker engine answers: make containers, chaos-smoke, chaos-scripts and chaos-views are not run"; \
	fi

ci: verify external test ## Run all checks that a change must pass

clean: ## Remove all build output
	$(CARGO) clean
	rm -rf shard-cache .venv .local dist
