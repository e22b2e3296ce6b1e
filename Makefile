# Run `make` for a list of targets. The help is taken from the ## comments.

GO      ?= go
# Collecting garbage less often saves the compiler and the linters about a seventh of their time.
FAST_GO  = GOGC=400 $(GO)
TOOL     = $(FAST_GO) tool -modfile=tools.mod
VERSION ?= $(shell packaging/version)
LDFLAGS  = -X github.com/carillon-scheduler/carillon/node.Version=$(VERSION)

# Without -trimpath, the build cache is of use only to a checkout at the same path.
export GOFLAGS := $(filter-out -trimpath,$(shell $(GO) env GOFLAGS)) -trimpath

# Tests that start the binary share one build of it. make lint runs go vet, so go test need not.
TEST_BINARY = $(CURDIR)/bin/carillon-test
GO_TEST     = CARILLON_TEST_BINARY='$(TEST_BINARY)' $(FAST_GO) test -exec 'env -u GOGC' -vet=off -count=1 -timeout 45m $(TEST_FLAGS)

# Without cgo the binary is static. Only build-cgo, the race detector and the tests of C's allocator turn it on.
export CGO_ENABLED = 0
WITH_CGO = CGO_ENABLED=1
# By default, a race build sleeps for a second before it exits.
RACE_TEST = $(WITH_CGO) GORACE=atexit_sleep_ms=0 $(GO_TEST) -race $(FAST_HANDSHAKES)
# The detector makes the arithmetic of a TLS handshake ten times slower. On a busy machine, nodes then miss the deadline for
# connecting to each other, and their retries use up the CPU. Only these parts of the standard library are left uninstrumented.
FAST_HANDSHAKES = $(patsubst %,-gcflags=crypto/internal/fips140/%=-race=false,edwards25519/... mlkem)

PACKAGES = $(patsubst github.com/carillon-scheduler/carillon%,.%,$(shell $(GO) list ./...))
# The tests of these packages only compute, and have no timeouts in real time.
PURE = ./fsm ./wheel ./cron ./cron/tzdata ./cron/tzdata/gen ./integration/sim
# $(call concurrent,DIRS) lists the packages under DIRS whose code or tests start goroutines, directly or by starting a server.
# The race detector would only slow the other packages down.
STARTS_GOROUTINES = ^[[:space:]]*go [[:alpha:](]|\.Go\(|AfterFunc\(|httptest\.New[[:alpha:]]*Server|synctest\.|node\.(Start|Run)\(|clienttest\.
concurrent = $(filter-out $(PURE),$(filter $(PACKAGES),$(patsubst %/,./%,$(sort $(dir \
  $(shell grep -rlE --include='*.go' '$(STARTS_GOROUTINES)' $(1)))))))
# These packages have tests of memory use that need cgo, and that a race build leaves out.
ALSO_WITHOUT_RACE = ./store ./node/backup/restore

# These packages take longest, so they start first and the others run beside them.
FIRST = ./integration ./cli ./integration/sim

# RELEASE is a version from the table in docs/reference/compatibility.md, or any commit. The default is the last release.
RELEASES       := $(shell sed -nE 's/^\| ([0-9.]+) \| `([0-9a-f]+)` \|.*/\1:\2/p' docs/reference/compatibility.md 2>/dev/null)
RELEASE         = $(firstword $(subst :, ,$(lastword $(RELEASES))))
RELEASE_ROW    := $(subst :, ,$(filter $(RELEASE):% %:$(RELEASE),$(RELEASES)))
RELEASE_NAME   := $(or $(firstword $(RELEASE_ROW)),$(RELEASE))
RELEASE_COMMIT := $(or $(lastword $(RELEASE_ROW)),$(shell git rev-parse --verify --quiet --short '$(RELEASE)^{commit}' 2>/dev/null),unknown)
# A copy of its source. The dot hides the copy from the tests that walk the source tree.
RELEASE_SOURCE  = bin/.release-$(RELEASE_COMMIT)
RELEASE_BINARY  = $(RELEASE_SOURCE)/carillon

.DEFAULT_GOAL := help
.PHONY: help setup build build-cgo release check-install demo cluster secure-cluster test-binary test-short test check-release test-databases test-s3 test-nginx test-alerts test-deploy test-kubernetes test-race integration sim drills drill-production drill-disks drill-partitions drill-applications drill-orders cases fuzz bench scale soak lint lint-python test-python test-python-versions test-sdks fmt gen check-gen check-compat compat-baselines compat-data upgrade-test build-ts test-ts test-console clean

help: ## Print this help
	@awk -F':.*## ' '/^[a-z-]+:.*## /{printf "  %-20s %s\n", $$1, $$2}' $(MAKEFILE_LIST)

setup: ## Download the Go modules and build the pinned tools
	$(GO) mod download
	$(TOOL) buf --version

build: ## Build ./carillon as a static binary
	$(GO) build -ldflags '$(LDFLAGS)' -o carillon .

build-cgo: ## Build ./carillon with cgo, which keeps Pebble's caches off the Go heap (needs a C compiler)
	$(WITH_CGO) $(GO) build -ldflags '$(LDFLAGS)' -o carillon .

PLATFORMS ?= linux/amd64 linux/arm64 darwin/amd64 darwin/arm64 windows/amd64
release: ## Build archives, Debian packages and checksums for PLATFORMS in dist/ (needs zip and dpkg-deb)
	GO='$(GO)' packaging/release dist '$(VERSION)' $(PLATFORMS)

.PHONY: profile
profile: build ## Renew the CPU profile that releases are optimized with (needs curl)
	GO='$(GO)' packaging/renew-profile ./carillon packaging/cpu.pgo

check-install: ## Install the last commit from an archive, a .deb, go install and npm pack, and run each
	GO='$(GO)' packaging/check-install

demo: build ## Run a short demonstration with a server, jobs, a worker, a retry and a dead letter
	./carillon demo

cluster: build ## Run a three-node cluster on ports 7171 to 7173 until Ctrl-C
	./carillon cluster local --port 7171

secure-cluster: build ## Run a cluster with TLS, authentication and encryption on ports 7181 to 7183 until Ctrl-C
	./carillon cluster local --secure --data carillon-cluster/secure --port 7181

test-binary:
	$(FAST_GO) build -ldflags '-s -w' -o '$(TEST_BINARY)' .

test-short: ## Run the fast tests
	$(GO) test -vet=off -short -p 4 $(TEST_FLAGS) ./...

test: test-binary ## Run all Go tests (needs bash, curl and jq)
	$(GO_TEST) -p 3 $(FIRST) ./...

.PHONY: cover
COVER_PACKAGES ?= ./...
cover: test-binary ## Write bin/coverage.html with the lines that the tests of COVER_PACKAGES (./...) run in their own processes
	$(GO_TEST) -p 2 -coverpkg="$$($(GO) list $(COVER_PACKAGES) | grep -vE '/(proto/carillon|integration)(/|$$)' | paste -sd, -)" \
	  -coverprofile=bin/coverage.out $(COVER_PACKAGES)
	$(GO) tool cover -html=bin/coverage.out -o bin/coverage.html
	@$(GO) tool cover -func=bin/coverage.out | tail -n 1

# The drills mostly wait, so the pure packages run beside them. sim runs alone, because its number of seeds depends on its speed.
check-release: sim ## Run the long tests: fresh seeds, drills, full-size cases and the rolling upgrade (needs the git history)
	$(MAKE) -j2 --keep-going cases-pure check-release-real-time

.PHONY: check-release-real-time
check-release-real-time:
	$(MAKE) -j1 --keep-going upgrade-test upgrade-test-old drills cases-real-time

test-databases: ## Test the outbox and Once on PostgreSQL and MySQL (needs initdb, postgres and mysqld)
	$(GO_TEST) -tags databases ./client/sqljobs/...

.PHONY: test-examples
test-examples: test-binary build-example-node ## Run the four examples against PostgreSQL (needs Node.js and the Python examples' requirements)
	$(GO_TEST) -tags examples ./integration/examples

test-s3: test-binary ## Test backups against a local MinIO server (needs minio)
	$(GO_TEST) -tags s3 -run '^TestS3$$' ./cli
	CARILLON_TEST_ARCHIVE=s3 $(GO_TEST) -run '^TestArchive' ./integration

test-nginx: test-binary ## Test the CLI and the Go client through nginx (needs Linux and nginx)
	$(GO_TEST) -tags nginx ./integration/nginx

test-alerts: ## Test the Prometheus alert rules (needs promtool)
	promtool test rules deploy/prometheus/*_test.yml

test-deploy: test-binary ## Start nodes as the Helm chart and the Compose file would (needs Linux and helm)
	$(GO_TEST) -tags deploy ./integration/deploy

test-kubernetes: test-binary $(RELEASE_BINARY) ## Try the Helm chart against a Kubernetes control plane (see docs/operations/deploying.md)
	CARILLON_RELEASE_SOURCE='$(abspath $(RELEASE_SOURCE))' $(GO_TEST) -tags deploy,kubernetes -v -run '^TestKubernetes$$' ./integration/deploy

.PHONY: test-race-libraries test-race-commands
test-race: test-race-libraries test-race-commands ## Run the tests of concurrent packages under the race detector (needs a C compiler)

# The tests of ./node run clusters of up to four nodes in one process and in real time, so no other package runs beside them.
test-race-libraries: test-binary
	$(RACE_TEST) -p 2 $(filter-out ./node,$(call concurrent,backup client console control cron internal node notify rpc shard store))
	$(RACE_TEST) ./node
	$(RACE_TEST) -run Concurrent ./cron
	$(WITH_CGO) $(GO_TEST) -short $(ALSO_WITHOUT_RACE)

test-race-commands: test-binary
	$(RACE_TEST) -p 2 $(call concurrent,cli/internal)

integration: test-binary ## Run the integration tests, the simulation and the compatibility tests
	$(GO_TEST) ./integration/...

SIM_FOR ?= 60s
sim: ## Simulate clusters with injected faults and with lasting partitions, each with fresh seeds for SIM_FOR (60s)
	SIM_FOR=$(SIM_FOR) $(GO) test -count=1 -timeout 24h -v -run 'TestSim$$|TestPartialPartitions$$' ./integration/sim $(SIM_ARGS)

drills: drill-crashes drill-orders drill-production drill-procedures drill-second-day drill-disks drill-partitions drill-applications ## Run all the drills below

.PHONY: drill-crashes
DRILL_FOR ?= 3m
drill-crashes: test-binary ## Run the crash and failover drills with fresh seeds, repeating their rounds for DRILL_FOR (3m; needs PostgreSQL)
	CARILLON_DRILL=$(DRILL_FOR) $(GO_TEST) -timeout 3h -v -run 'Crash|Drill' ./integration

drill-production: test-binary ## Create two regions with cluster init, and run the runbook's recoveries under load (needs minio)
	CARILLON_TEST_ARCHIVE=s3 $(GO_TEST) -tags s3 -v -run '^TestProduction' ./integration

.PHONY: drill-procedures drill-second-day
drill-procedures: test-binary ## Run the manual's setup, rotations and node procedures as written, under load (needs minio, curl and openssl)
	CARILLON_TEST_ARCHIVE=s3 $(GO_TEST) -tags s3 -v -run '^TestProcedures' ./integration

drill-second-day: test-binary ## Take one cluster through renewals, replacements, a stalled disk and a blocked log (needs minio; skipped without root)
	CARILLON_TEST_ARCHIVE=s3 $(GO_TEST) -tags s3,disks -v -run '^TestSecondDay$$' ./integration

drill-disks: test-binary ## Cut the power of, fill and stall disks on loop devices (needs Linux and mkfs.ext4; skipped without root)
	$(GO_TEST) -tags disks -v -run '^TestDisks' ./integration

drill-partitions: test-binary build-ts ## Cut links between nodes in network namespaces (needs Linux user namespaces, iproute2 and Node.js)
	$(GO_TEST) -tags netns -v -run '^TestPartitions' ./integration

drill-applications: test-binary build-ts ## Deploy the Django and Node examples on three nodes, with faults (needs what test-examples does)
	$(GO_TEST) -tags sdks,applications -v -run '^TestApplicationDrill' ./integration/sdk

ORDERS_PER_FAULT ?= 125
drill-orders: test-binary build-example-node ## Run 1,000 orders through the examples' durable steps, with kills, a split and a deploy (needs what test-examples does)
	$(GO_TEST) -tags sdks,applications -v -run '^TestOrderDrill' ./integration/sdk -orders-per-fault $(ORDERS_PER_FAULT)

cases: ## Run all Go tests at full size and with fresh seeds
	$(MAKE) -j1 --keep-going cases-pure cases-real-time

# These tests have no timeouts in real time, so they can give way to any others.
.PHONY: cases-pure cases-real-time
cases-pure:
	CARILLON_CASES=full nice -n 19 env $(GO_TEST) -timeout 3h -p 2 $(PURE)

cases-real-time: test-binary
	CARILLON_CASES=full $(GO_TEST) -timeout 1h -p 2 $(filter-out $(PURE) ./integration,$(PACKAGES)); status=$$?; \
	  CARILLON_CASES=full $(GO_TEST) -timeout 3h -v ./integration && exit $$status

FUZZTIME ?= 30s
fuzz: ## Run each fuzz test for FUZZTIME (30s)
	@for p in $$($(GO) list ./...); do \
	  for f in $$($(GO) test -list '^Fuzz' $$p 2>/dev/null | grep '^Fuzz' || true); do \
	    echo "== $$p $$f"; $(GO) test -run '^$$' -fuzz "^$$f$$" -fuzztime $(FUZZTIME) $$p || exit 1; \
	  done; \
	done

bench: build ## Run the one-node benchmarks and print their figures (about an hour)
	./carillon bench all

.PHONY: bench-compare
bench-compare: $(RELEASE_BINARY) build ## Compare the checkout's speed with that of RELEASE, by default the last (15 minutes; see docs/performance.md)
	$(GO) build -o bin/compare ./integration/bench/compare
	bin/compare -release $(RELEASE_BINARY) -release-name '$(RELEASE_NAME)' -checkout ./carillon $(COMPARE_FLAGS)

.PHONY: bench-mixes
bench-mixes: build ## Compare jobs that use ordinary features with plain ones (six minutes; needs Linux; MIXES_FLAGS=-h lists the options)
	$(GO) run ./integration/bench/mixes -binary carillon $(MIXES_FLAGS)

.PHONY: bench-features
bench-features: build build-ts bin/.features/python bin/.features/node ## Time each feature in each SDK, beside Celery and BullMQ (ten minutes; FEATURES_FLAGS=-h lists the options)
	$(GO) build -o bin/features ./integration/bench/features
	bin/features $(FEATURES_FLAGS)

bin/.features/python: integration/bench/features/conda.txt
	@command -v micromamba >/dev/null || { echo 'install micromamba, or put the conda-forge packages of $< in $@'; exit 1; }
	rm -rf $@
	micromamba create -q -y -p '$(CURDIR)/$@' -c conda-forge -f $< || { rm -rf $@; exit 1; }

bin/.features/node:
	npm install --silent --no-audit --ignore-scripts --prefix $@ bullmq@6 ioredis@6 || { rm -rf $@; exit 1; }

.PHONY: bench-peers check-peers lint-peers test-peers
bench-peers: build ## Compare Carillon with River and NATS (needs Linux, initdb and postgres; PEERS_FLAGS=-h lists the options)
	cd integration/bench/peers && $(GO) run . -binary '$(CURDIR)/carillon' $(PEERS_FLAGS)

check-peers: lint-peers test-peers ## Lint and test that comparison, which is a module of its own

lint-peers:
	staticcheck=$$($(TOOL) -n staticcheck) && cd integration/bench/peers && $(FAST_GO) vet . && "$$staticcheck" .

test-peers:
	cd integration/bench/peers && $(GO_TEST) .

SCALE_DIR ?= carillon-scale
scale: build ## Grow one node to 1, 10 and 100 million jobs and measure each size (45 GB in SCALE_DIR; run it again to resume)
	./carillon bench scale --dir '$(SCALE_DIR)'

soak: build ## Run recurring jobs for an hour while their history expires every minute, then test-ageing
	./carillon bench soak
	$(MAKE) test-ageing

.PHONY: test-ageing
test-ageing: ## Check that nothing keeps growing during a year on the virtual clock
	$(GO_TEST) -tags soak ./integration/ageing

# These tags only add test files.
TEST_TAGS = compat,upgrade,s3,deploy,netns,disks,nginx,kubernetes,databases,sdks,applications,examples,soak
lint: lint-width ## Run lint-width, gofmt, go vet, staticcheck and buf lint
	@test -z "$$(gofmt -l $$(git ls-files '*.go'))" || { echo 'gofmt needed:'; gofmt -l $$(git ls-files '*.go'); exit 1; }
	$(FAST_GO) vet -tags $(TEST_TAGS) ./...
	$(TOOL) staticcheck -tags $(TEST_TAGS) ./...
	$(TOOL) buf lint

# $(call sources,PATTERNS) is a command that lists the files that match, including those that are not committed yet.
sources = git ls-files --cached --others --exclude-standard -- $(1)
PRETTIER = xargs typescript/node_modules/.bin/prettier

# ruff checks the width of Python. A tab counts as one column.
.PHONY: lint-width lint-ts-format fmt-ts
lint-width: ## Check that new source files have no line of more than 140 columns
	@$(call sources,'*.go' '*.proto' '*.ts' '*.js' ':!*.pb.go' ':!*.connect.go') | LC_ALL=C.UTF-8 xargs grep -lE '.{141}' | \
	  .ci/allow-old-files .ci/exempt/long-lines 778 'has a line of more than 140 columns'

lint-ts-format: typescript/node_modules ## Check that new TypeScript files are formatted with Prettier
	@$(call sources,'*.ts') | $(PRETTIER) --list-different --ignore-path /dev/null | \
	  .ci/allow-old-files .prettierignore 69 'is not formatted: run make fmt-ts'

lint-python: ## Run ruff and mypy on the Python SDK and its program for test-sdks
	cd python && ruff check --no-cache --config pyproject.toml . ../integration/sdk ../integration/bench/features
	cd python && ruff format --no-cache --config pyproject.toml --diff . ../integration/sdk ../integration/bench/features
	ruff check --no-cache examples/django examples/fastapi
	ruff format --no-cache --diff examples/django examples/fastapi
	cd python && mypy --cache-dir /dev/null

.PHONY: lint-js lint-deploy lint-ci vulncheck
lint-js: lint-ts-format build-example-node integration/console/node_modules ## Type-check and lint the TypeScript SDK, the Node example and the console's script
	typescript/node_modules/.bin/eslint --max-warnings 0 --config typescript/eslint.config.js integration/bench/features
	cd typescript && npm run --silent lint
	cd examples/node && npm run --silent lint
	cd integration/console && npm run --silent lint

lint-deploy: ## Check the Helm chart and the Prometheus files (needs helm and promtool)
	helm lint --strict deploy/helm/carillon
	promtool check rules deploy/prometheus/alerts.yml
	promtool check config deploy/prometheus/prometheus.yml

lint-ci: ## Check the scripts in .ci and the hosted workflows (needs shellcheck and actionlint)
	shellcheck $$(find .ci -maxdepth 1 -type f)
	actionlint .github/workflows/*.yml

vulncheck: ## Look for known vulnerabilities in the Go code that the binary and the SDK call (needs the network)
	$(GO) run golang.org/x/vuln/cmd/govulncheck@v1.11.0 $(VULNCHECK_FLAGS) ./...

fmt: ## Format the Go and proto files
	gofmt -w $$(git ls-files '*.go')
	$(TOOL) buf format -w --path proto/carillon

fmt-ts: typescript/node_modules ## Format the TypeScript files, except for the old ones in .prettierignore
	$(call sources,'*.ts') | $(PRETTIER) --write --log-level warn

gen: ## Generate Go code and the OpenAPI document from the proto files
	rm -f proto/carillon/v1/*_vtproto.pb.go proto/carillon/*/v1/*_vtproto.pb.go
	$(TOOL) buf generate
	$(TOOL) buf generate --template buf.gen.openapi.yaml

check-gen: gen ## Check that the generated code is up to date
	@git diff --exit-code -- proto rpc/openapi/openapi.json || { echo 'generated code is out of date: run make gen and commit'; exit 1; }

check-compat: test-binary build-ts ## Check the last release's documented interfaces and examples, and the data of every release
	CARILLON_TEST_BINARY='$(TEST_BINARY)' $(GO) run ./integration/compat check $(RELEASE_COMMIT)
	$(GO_TEST) -tags compat ./integration/compat
	$(GO_TEST) -run '^(TestGoldenLog|TestReleasedTables)' ./fsm ./client/sqljobs

compat-baselines: $(RELEASE_SOURCE) ## Record the interfaces and examples of the last release for check-compat (needs the git history)
	$(GO) run ./integration/compat record $(RELEASE_COMMIT) $(RELEASE_SOURCE)

compat-data: $(RELEASE_SOURCE) ## Record the data, backups, archive and tables of the last release (needs the git history, PostgreSQL and MySQL)
	$(GO) run ./integration/compat record-data $(RELEASE_COMMIT) $(RELEASE_SOURCE)
	cp client/sqljobs/released_test.go $(RELEASE_SOURCE)/client/sqljobs
	cd $(RELEASE_SOURCE) && for tags in '' databases; do \
	  $(GO_TEST) -tags "$$tags" -run '^TestReleasedTables' ./client/sqljobs -record-tables '$(CURDIR)/integration/compat/testdata/$(RELEASE_COMMIT)' || exit 1; \
	done

upgrade-test: test-binary $(RELEASE_BINARY) ## Test a rolling upgrade from the last release under load (needs the git history)
	CARILLON_RELEASED_BINARY='$(abspath $(RELEASE_BINARY))' \
	  $(GO_TEST) -tags upgrade -v -run TestRollingUpgradeFromTheRelease ./integration

.PHONY: upgrade-test-old upgrade-test-stopped
upgrade-test-old: ## Test an upgrade of killed nodes, and the refusal of a mixed cluster, from each earlier release (needs the git history)
	for release in $(filter-out $(lastword $(RELEASES)),$(RELEASES)); do $(MAKE) upgrade-test-stopped RELEASE=$${release%:*} || exit; done

upgrade-test-stopped: test-binary $(RELEASE_BINARY)
	CARILLON_RELEASED_BINARY='$(abspath $(RELEASE_BINARY))' $(GO_TEST) -tags upgrade -v -run TestAnOldRelease ./integration

$(RELEASE_SOURCE):
	@git cat-file -e '$(RELEASE_COMMIT)^{commit}' 2>/dev/null || { \
	  echo 'this clone has no release or commit $(RELEASE); the releases are $(RELEASES), and a shallow clone needs git fetch --unshallow'; exit 1; }
	rm -rf $@.tmp && mkdir -p $@.tmp
	git archive $(RELEASE_COMMIT) | tar -x -C $@.tmp
	mv $@.tmp $@

# This is built every time, so that it has the same compiler and flags as the checkout.
.PHONY: $(RELEASE_BINARY)
$(RELEASE_BINARY): $(RELEASE_SOURCE)
	cd $(RELEASE_SOURCE) && $(GO) build -buildvcs=false -o carillon .

NODE_MODULES = typescript/node_modules examples/node/node_modules integration/console/node_modules
.PHONY: $(NODE_MODULES)
$(NODE_MODULES):
	@.ci/node-modules $(@D)

# The directories are listed too, so that deleting a file rebuilds the package.
TS_SOURCES = $(wildcard proto/carillon/v1/*.proto) \
  $(shell find typescript/* \( -name node_modules -o -name dist -o -name gen \) -prune -o -print 2>/dev/null)

build-ts: typescript/dist/.built ## Generate and build the TypeScript client (needs Node.js 26 and npm)

typescript/dist/.built: $(TS_SOURCES) | typescript/node_modules
	rm -rf typescript/dist
	cd typescript && npm run --silent generate && npm run --silent build
	@touch $@

test-ts: test-binary build-ts ## Test the TypeScript client against a real server (needs Node.js 26, nginx, PostgreSQL and MySQL)
	cd typescript && CARILLON_BINARY='$(TEST_BINARY)' npm run --silent test

examples/node/node_modules: | build-ts

.PHONY: build-example-node
build-example-node: examples/node/dist/.built ## Type-check and build the Node example

examples/node/dist/.built: typescript/dist/.built $(wildcard examples/node/*.ts examples/node/*.json) | examples/node/node_modules
	cd examples/node && npm run --silent build
	@touch $@

test-python: test-binary ## Test the Python SDK against a real server, PostgreSQL and MySQL (see python/README.md)
	cd python && CARILLON_BINARY='$(TEST_BINARY)' python3 -m pytest -q

test-python-versions: test-binary ## Test Python's arguments and durable branches on the oldest and newest versions (needs .ci/install-tools)
	cd python && for version in 3.10 3.14; do \
	  CARILLON_BINARY='$(TEST_BINARY)' ../bin/.python$$version/bin/python3 -m pytest -q tests/test_arguments.py tests/test_round_trip.py \
	    tests/test_durable_branches.py tests/test_durable_cleanup.py tests/test_durable_caught_errors.py || exit; \
	done

# The scenarios mostly wait, so more of them than there are cores run at once.
test-sdks: test-binary build-ts ## Run the same worker scenarios against the Go, TypeScript and Python SDKs (needs Linux, Node.js and Python)
	$(GO_TEST) -tags sdks -parallel 8 ./integration/sdk

test-console: test-binary integration/console/node_modules ## Drive the console in a browser (needs Node.js, Chromium and nginx)
	cd integration/console && CARILLON='$(TEST_BINARY)' npm run --silent test

clean: ## Remove all build output
	rm -rf carillon bin dist typescript/LICENSE typescript/THIRD_PARTY_NOTICES typescript/*.tgz typescript/dist typescript/src/gen typescript/node_modules integration/console/node_modules integration/console/results examples/node/node_modules examples/node/dist
