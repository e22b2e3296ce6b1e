# Carillon's tasks. `make` prints this help from the comments behind the targets.

GO      ?= go
TOOL     = $(GO) tool -modfile=tools.mod
VERSION ?= $(shell git describe --tags --always --dirty 2>/dev/null || echo dev)
LDFLAGS  = -X github.com/carillon-scheduler/carillon/node.Version=$(VERSION)
# Packages whose goroutines the race detector watches in CI.
RACE     = ./fsm ./wheel ./cron ./schedule ./store ./node/... ./rpc ./client ./command ./relay ./internal/...
# The last release, which the working tree must stay compatible with (docs/compatibility.md), and a copy of its source.
# The dot hides the copy from the tests that walk the source tree.
RELEASE        = 1dfba2b
RELEASE_SOURCE = bin/.release-$(RELEASE)

.DEFAULT_GOAL := help
.PHONY: help setup build demo cluster test test-race integration sim drills cases fuzz bench lint fmt gen check-gen check-compat compat-baselines compat-data upgrade-test build-ts test-ts clean

help: ## print this help
	@awk -F':.*## ' '/^[a-z-]+:.*## /{printf "  %-17s %s\n", $$1, $$2}' $(MAKEFILE_LIST)

setup: ## fetch modules and build the pinned tools
	$(GO) mod download
	$(TOOL) buf --version
	$(TOOL) -n apidiff

build: ## build ./carillon
	$(GO) build -ldflags '$(LDFLAGS)' -o carillon .

demo: build ## run the main job: a real server, jobs, a worker, a retry, a dead letter; ends by itself
	./carillon demo

cluster: build ## run three nodes on this machine, from port 7171 on, until Ctrl-C
	./carillon cluster local --port 7171

test: ## run all tests (short drills included); those that type the command lines of the docs need bash, curl and jq
	$(GO) test -timeout 20m $$($(GO) list ./... | grep -v '/integration$$')
	@# Afterwards: the drills measure time, and the simulation would take one of two cores.
	$(GO) test -timeout 20m ./integration

test-race: ## run the unit tests under the race detector
	$(GO) test -race -timeout 20m $(RACE)

integration: ## run only the tests with real processes
	$(GO) test -count=1 -timeout 10m ./integration/...

SIM_FOR ?= 60s
sim: ## play a whole cluster in one goroutine under trouble, over fresh seeds for SIM_FOR
	SIM_FOR=$(SIM_FOR) $(GO) test -count=1 -timeout 24h -v -run 'TestSim$$' ./integration/sim $(SIM_ARGS)

drills: ## run the crash drills in their long form
	CARILLON_DRILL=10m $(GO) test -count=1 -timeout 60m -v -run 'Crash|Drill' ./integration/...

cases: ## play the cases of workers at their full size: through both kinds of worker, and in the simulation
	CARILLON_CASES=full $(GO) test -count=1 -p 1 -parallel 1 -timeout 30m -v -run 'TestWorkerCases|TestCase[WR]' ./integration/...
	@# Ten minutes of this are the outage of W13.
	CARILLON_CASES=full $(GO) test -count=1 -timeout 30m -v -run 'TestW[0-9]' ./integration
	CARILLON_CASES=full $(GO) test -count=1 -timeout 30m -v -run TestSharesUnderLimits ./integration

FUZZTIME ?= 30s
fuzz: ## fuzz every decoder for FUZZTIME each
	@for p in $$($(GO) list ./...); do \
	  for f in $$($(GO) test -list '^Fuzz' $$p 2>/dev/null | grep '^Fuzz' || true); do \
	    echo "== $$p $$f"; $(GO) test -run '^$$' -fuzz "^$$f$$" -fuzztime $(FUZZTIME) $$p || exit 1; \
	  done; \
	done

bench: build ## measure the budgets on one node (median of 3) and print the table
	./carillon bench all

lint: ## vet, staticcheck, buf lint, formatting
	@test -z "$$(gofmt -l $$(git ls-files '*.go'))" || { echo 'gofmt needed:'; gofmt -l $$(git ls-files '*.go'); exit 1; }
	$(GO) vet ./...
	$(GO) vet -tags upgrade ./integration
	$(TOOL) staticcheck ./...
	$(TOOL) buf lint

fmt: ## format Go and proto files
	gofmt -w $$(git ls-files '*.go')
	$(TOOL) buf format -w --path proto/carillon

gen: ## generate the Go beside the .proto files
	$(TOOL) buf generate --template buf.gen.yaml --path proto/carillon/v1 --path proto/carillon/cluster
	$(TOOL) buf generate --template buf.gen.storage.yaml --path proto/carillon/storage

check-gen: gen ## fail if the generated code is not what the .proto files say
	@git diff --exit-code -- proto || { echo 'generated code is out of date: run make gen and commit'; exit 1; }

check-compat: ## fail if the schemas, Go API, REST routes, command line or TypeScript exports break the last release
	$(GO) run ./integration/compat check

compat-baselines: $(RELEASE_SOURCE) ## record the baselines of check-compat from the last release (needs the git history)
	$(GO) run ./integration/compat record $(RELEASE_SOURCE)

compat-data: $(RELEASE_SOURCE) ## have the last release write the data directory that the tests open (needs the git history)
	$(GO) run ./integration/compat record-data $(RELEASE_SOURCE)

upgrade-test: $(RELEASE_SOURCE) ## upgrade three nodes of the last release one by one under load (needs the git history)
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

build-ts: typescript/node_modules ## generate and build the TypeScript client (needs Node.js 20.3 and npm)
	$(TOOL) buf generate --template typescript/buf.gen.yaml
	rm -rf typescript/dist
	cd typescript && npm run --silent build

test-ts: build build-ts ## test the TypeScript client against a real server
	cd typescript && npm run --silent test

clean: ## remove what was built
	rm -rf carillon bin typescript/dist typescript/src/gen typescript/node_modules
