# Run `make` for a list of targets. The help is taken from the ## comments.

GO      ?= go
TOOL     = $(GO) tool -modfile=tools.mod
VERSION ?= $(shell git describe --tags --always --dirty 2>/dev/null || echo dev)
LDFLAGS  = -X github.com/carillon-scheduler/carillon/node.Version=$(VERSION)
GO_TEST  = $(GO) test -timeout 20m $(TEST_FLAGS)

# Without cgo the binary is static. Only build-cgo, the race detector and the tests of C's allocator turn it on.
export CGO_ENABLED = 0
WITH_CGO = CGO_ENABLED=1
RACE_ENV = $(if $(RACE_FLAG),$(WITH_CGO))

PACKAGES = $(patsubst github.com/carillon-scheduler/carillon%,.%,$(shell $(GO) list ./...))
# Pure packages start no goroutines, so the race detector would only slow their tests down.
PURE = ./fsm ./wheel ./cron ./internal/tzdata ./internal/tzdata/gen ./integration/sim
RACE = $(filter-out $(PURE),$(filter ./schedule ./store ./node ./node/% ./rpc ./client ./command ./relay ./internal/%,$(PACKAGES)))
# These packages have tests of memory use that need cgo, and that a race build leaves out.
ALSO_WITHOUT_RACE = ./store ./node/internal/backupcheck

# test-short leaves out the packages that start processes, run etcd or simulate clusters, and the tests whose names begin
# with a pattern in SLOW_TESTS: long randomized runs, exhaustive crash tests and tests that wait for real timeouts.
SLOW_PACKAGES = ./bench ./integration ./integration/% ./node/control
SLOW_TESTS = \
  TestRandomLogs TestLimitsHold TestModel TestReplay TestCheckWhileTenantsGo TestCheckFindsWhatIsPlanted \
  TestFilterTasks TestAFailureIsFoundBehind TestPreviewIsWhatResumes TestReadyIsFoundInItsJobsStream TestPermitsGoWhereTheRateIs TestGolden$$ TestNextAgainstScan \
  TestClusterWithTLSRotates TestEncryptingAStoreResumes TestACrash TestNoCrash TestCloseReportsAnIterator TestRowsStayOpen TestRowsAreLetGo TestRowsOfAStalledDisk TestDemo \
  Test.*TheirShare TestSharesHold Test.*KeepsItsPriorities TestATenantsRateIsShared TestARateThatIsNotUsedUp TestAStartIs \
  Test.*Congestion Test.*Overrun Test.*IsDrained TestLoadGathers TestEveryReadyRow TestEverythingIsDelivered
space := $(subst ,, )

# The last release, which the working tree must stay compatible with (docs/reference/compatibility.md), and a copy of its source.
# The dot hides the copy from the tests that walk the source tree.
RELEASE        = b177a15
RELEASE_SOURCE = bin/.release-$(RELEASE)

.DEFAULT_GOAL := help
.PHONY: help setup build build-cgo release check-install demo cluster secure-cluster test-short test test-pure test-other test-s3 test-alerts test-deploy test-race integration sim drills cases fuzz bench scale soak lint lint-python fmt gen check-gen check-compat compat-baselines compat-data upgrade-test build-ts test-ts test-console clean

help: ## Print this help
	@awk -F':.*## ' '/^[a-z-]+:.*## /{printf "  %-17s %s\n", $$1, $$2}' $(MAKEFILE_LIST)

setup: ## Download the Go modules and build the pinned tools
	$(GO) mod download
	$(TOOL) buf --version
	$(TOOL) -n apidiff

build: ## Build ./carillon as a static binary
	$(GO) build -ldflags '$(LDFLAGS)' -o carillon .

build-cgo: ## Build ./carillon with cgo, which keeps Pebble's caches off the Go heap (needs a C compiler)
	$(WITH_CGO) $(GO) build -ldflags '$(LDFLAGS)' -o carillon .

PLATFORMS ?= linux/amd64 linux/arm64 darwin/amd64 darwin/arm64 windows/amd64
release: ## Build archives, Debian packages and checksums for PLATFORMS in dist/ (needs zip and dpkg-deb)
	GO='$(GO)' packaging/release dist '$(VERSION)' $(PLATFORMS)

check-install: ## Install the last commit from an archive, a .deb, go install and npm pack, and run each
	GO='$(GO)' packaging/check-install

demo: build ## Run a short demonstration with a server, jobs, a worker, a retry and a dead letter
	./carillon demo

cluster: build ## Run a three-node cluster on ports 7171 to 7173 until Ctrl-C
	./carillon cluster local --port 7171

secure-cluster: build ## Run a cluster with TLS, authentication and encryption on ports 7181 to 7183 until Ctrl-C
	./carillon cluster local --secure --data carillon-cluster/secure --port 7181

test-short: ## Run the fast tests (about a minute with a warm build cache)
	$(GO) test -p 4 -skip '^($(subst $(space),|,$(strip $(SLOW_TESTS))))' $(filter-out $(SLOW_PACKAGES),$(PACKAGES))

# CI sets RACE_FLAG=-race, which needs a C compiler.
test: ## Run all Go tests (the examples in the docs need bash, curl, jq and Python 3.10)
	@# The pure packages only compute, while most other tests mostly wait, so the two groups run side by side.
	$(MAKE) -j2 test-pure test-other
	@# The drills measure failover time, so nothing else may run beside them.
	$(GO_TEST) ./integration

test-pure:
	SIM_FOR=$(TEST_SIM_FOR) $(GO_TEST) ./integration/sim -from 1
	$(GO_TEST) -p 1 $(filter-out ./integration/sim,$(PURE))

test-other:
	$(RACE_ENV) $(GO_TEST) $(RACE_FLAG) $(RACE)
	$(RACE_ENV) $(GO_TEST) $(RACE_FLAG) -run Concurrent ./cron
	$(GO_TEST) $(filter-out $(PURE) $(RACE) ./integration,$(PACKAGES))
	$(if $(RACE_FLAG),$(WITH_CGO) $(GO_TEST) $(ALSO_WITHOUT_RACE))

test-s3: ## Test backups against a local MinIO server (needs minio)
	$(GO_TEST) -tags s3 -run '^TestS3$$' ./cli

test-alerts: ## Check and test the Prometheus alert rules (needs promtool)
	promtool check rules deploy/prometheus/alerts.yml
	promtool check config deploy/prometheus/prometheus.yml
	promtool test rules deploy/prometheus/*_test.yml

test-deploy: build ## Lint the Helm chart, and start nodes as it and the Compose file would (needs Linux and helm)
	helm lint --strict deploy/helm/carillon
	$(GO_TEST) -count=1 -tags deploy ./integration/deploy

test-race: ## Run the tests of concurrent packages under the race detector
	$(WITH_CGO) $(GO_TEST) -race $(RACE)
	$(WITH_CGO) $(GO_TEST) -race -run Concurrent ./cron

integration: ## Run the integration tests, the simulation and the compatibility tests
	$(GO) test -count=1 -timeout 10m ./integration/...

SIM_FOR ?= 60s
sim: ## Simulate clusters with injected faults, using fresh seeds for SIM_FOR (60s)
	SIM_FOR=$(SIM_FOR) $(GO) test -count=1 -timeout 24h -v -run 'TestSim$$' ./integration/sim $(SIM_ARGS)

drills: ## Run the crash and failover drills in their long form
	CARILLON_DRILL=10m $(GO) test -count=1 -timeout 60m -v -run 'Crash|Drill' ./integration/...

cases: ## Run the worker scenarios at full size, with real processes and in the simulation
	CARILLON_CASES=full $(GO) test -count=1 -p 1 -parallel 1 -timeout 30m -v -run 'TestWorkerCases|TestCase[WR]' ./integration/...
	@# Case W13 alone waits through a ten-minute outage.
	CARILLON_CASES=full $(GO) test -count=1 -timeout 30m -v -run 'TestW[0-9]' ./integration
	CARILLON_CASES=full $(GO) test -count=1 -timeout 30m -v -run TestSharesUnderLimits ./integration

FUZZTIME ?= 30s
fuzz: ## Run each fuzz test for FUZZTIME (30s)
	@for p in $$($(GO) list ./...); do \
	  for f in $$($(GO) test -list '^Fuzz' $$p 2>/dev/null | grep '^Fuzz' || true); do \
	    echo "== $$p $$f"; $(GO) test -run '^$$' -fuzz "^$$f$$" -fuzztime $(FUZZTIME) $$p || exit 1; \
	  done; \
	done

bench: build ## Run the one-node benchmarks and print their figures (about an hour)
	./carillon bench all

scale: build ## Grow one node to 1, 10 and 100 million jobs and measure each size (about two hours, and 45 GB in TMPDIR)
	./carillon bench scale

soak: build ## Run recurring jobs for an hour while their history expires every minute
	./carillon bench soak

lint: ## Run gofmt, go vet, staticcheck and buf lint
	@test -z "$$(gofmt -l $$(git ls-files '*.go'))" || { echo 'gofmt needed:'; gofmt -l $$(git ls-files '*.go'); exit 1; }
	$(GO) vet ./...
	$(GO) vet -tags upgrade ./integration
	$(GO) vet -tags compat ./integration/compat
	$(GO) vet -tags s3 ./cli
	$(GO) vet -tags deploy ./integration/deploy
	$(TOOL) staticcheck ./...
	$(TOOL) buf lint

lint-python: ## Run ruff and mypy on the Python example
	ruff check --no-cache --line-length 140 docs/examples
	mypy --strict --cache-dir /dev/null docs/examples

fmt: ## Format the Go and proto files
	gofmt -w $$(git ls-files '*.go')
	$(TOOL) buf format -w --path proto/carillon

gen: ## Generate Go code and the OpenAPI document from the proto files
	$(TOOL) buf generate --template buf.gen.yaml --path proto/carillon/v1 --path proto/carillon/cluster
	$(TOOL) buf generate --template buf.gen.storage.yaml --path proto/carillon/storage
	$(TOOL) buf generate --template buf.gen.openapi.yaml

check-gen: gen ## Check that the generated code is up to date
	@git diff --exit-code -- proto internal/openapi/openapi.json || { echo 'generated code is out of date: run make gen and commit'; exit 1; }

check-compat: ## Check that the public interfaces are compatible with every release, and test the checks
	$(GO) run ./integration/compat check
	$(GO_TEST) -tags compat -run '^TestTools' ./integration/compat

compat-baselines: $(RELEASE_SOURCE) ## Record the baselines for check-compat from the last release (needs the git history)
	$(GO) run ./integration/compat record $(RELEASE) $(RELEASE_SOURCE)

compat-data: $(RELEASE_SOURCE) ## Record data directories and backups of the last release for the tests (needs the git history)
	$(GO) run ./integration/compat record-data $(RELEASE) $(RELEASE_SOURCE)

upgrade-test: $(RELEASE_SOURCE) ## Test a rolling upgrade from the last release under load (needs the git history)
	cd $(RELEASE_SOURCE) && $(GO) build -buildvcs=false -o carillon .
	CARILLON_RELEASED_BINARY='$(abspath $(RELEASE_SOURCE))/carillon' \
	  $(GO) test -tags upgrade -count=1 -timeout 20m -v -run TestRollingUpgradeFromTheRelease ./integration

$(RELEASE_SOURCE):
	@git cat-file -e '$(RELEASE)^{commit}' || { echo 'this clone lacks the release $(RELEASE): run git fetch --unshallow'; exit 1; }
	rm -rf $@.tmp && mkdir -p $@.tmp
	git archive $(RELEASE) | tar -x -C $@.tmp
	mv $@.tmp $@

typescript/node_modules: typescript/package.json typescript/package-lock.json
	cd typescript && npm ci
	@touch $@

build-ts: typescript/node_modules ## Generate and build the TypeScript client (needs Node.js 20.3 and npm)
	$(TOOL) buf generate --template typescript/buf.gen.yaml
	rm -rf typescript/dist
	cd typescript && npm run --silent build

test-ts: build build-ts ## Test the TypeScript client against a real server
	cd typescript && npm run --silent test

integration/console/node_modules: integration/console/package.json integration/console/package-lock.json
	cd integration/console && npm ci
	@touch $@

test-console: build integration/console/node_modules ## Lint the console's script and drive the console in a browser (needs Node.js and Chromium)
	cd integration/console && npm run --silent lint && npm run --silent test

clean: ## Remove all build output
	rm -rf carillon bin dist typescript/LICENSE typescript/*.tgz typescript/dist typescript/src/gen typescript/node_modules integration/console/node_modules integration/console/results
