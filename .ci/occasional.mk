# Targets for particular changes, for measurements and for releases. The Makefile includes this file, and defines the variables.

GOVULNCHECK_VERSION = v1.11.0

RELEASE ?= $(shell sed -n 's/^const Latest = "\(.*\)"/\1/p' tests/internal/released/revisions.go)
.PHONY: test_released
test_released: $(SERVERS) $(REPORT) ## Run today's SUITES (default ./tests/ordinary) on the last release or on RELEASE; WITH names the servers
	@.ci/released $(RELEASE) bin/released/$(RELEASE)
	@cd bin/released/$(RELEASE) && INBOX_TEST_RELEASE=$(RELEASE) "$(CURDIR)/$(SERVERS)" $(if $(WITH),-with $(WITH),$(if $(SUITES),,-with postgres,mariadb,nats)) -- \
		env $(SETTINGS) GOWORK="$$PWD/go.work" "$(CURDIR)/$(REPORT)" -- $(GO_TEST) -json $(or $(SUITES),./tests/ordinary)

# Without optimisation, which would only take longer. The command's main package only adds three cloud SDKs to cli, and these take
# minutes to compile, so `.ci/run packaging:releases` covers it.
COMMAND = ./cmd/inbox/cli
.PHONY: platforms
platforms: ## Compile the published modules for Windows and macOS
	@for platform in windows/amd64 darwin/arm64; do \
		GOOS=$${platform%/*} GOARCH=$${platform#*/} GOFLAGS= CGO_ENABLED=0 GOGC=400 go build '-gcflags=all=-dwarf=false -N -l' \
			$(patsubst %,./%/...,$(filter-out cmd/% _examples/% tests%,$(MODULES))) $(COMMAND) || exit 1; done

# The packages that users get. Only tests import storetest.
SHIPPED = $(filter-out %/storetest,$(shell go list -find $(patsubst %,./%/...,$(filter-out _examples/% tests%,$(MODULES)))))
.PHONY: cover
cover: RACE =
cover: PACKAGES_AT_ONCE = 4
cover: export INBOX_TEST_SAMPLE = 1
cover: $(SERVERS) $(REPORT) ## Measure which shipped statements the default gate's suites or SUITES run, into bin/cover.out
	@$(call install)
	@rm -f bin/cover.out bin/cover.raw
	@$(SERVERS) -- env $(SETTINGS) $(REPORT) -- $(GO_TEST) -json -coverprofile bin/cover.raw \
		-coverpkg "$$(echo $(SHIPPED) | tr ' ' ,)" $(or $(SUITES),$(ALL)) || incomplete=', INCOMPLETE: the run failed'; \
	awk -v merged=bin/cover.out -v note="$$incomplete" -f .ci/cover.awk bin/cover.raw && rm bin/cover.raw && [ -z "$$incomplete" ]

.PHONY: fuzz
fuzz: ## Fuzz the decoders of messages, ids and rows for FUZZTIME each (default 30s); Go saves failing inputs in testdata/fuzz
	@for folder in $$(git grep -l '^func Fuzz' -- '*_test.go' | xargs dirname | sort -u); do \
		for target in $$(grep -ho '^func Fuzz[A-Za-z_]*' $$folder/*_test.go | cut -c 6-); do \
			(cd $$folder && go test -run XXX -fuzz "^$$target\$$" -fuzztime $(or $(FUZZTIME),30s) .) || exit 1; \
		done \
	done

.PHONY: bench
bench: ## Benchmark the inbox's overhead, store-then-process or the upkeep on private servers
	@cd tests && go run ./bench $(ARGS)

.PHONY: bench_released
bench_released: ## Run today's benchmark on the last release or on RELEASE
	@.ci/released $(RELEASE) bin/released/$(RELEASE)
	@cd bin/released/$(RELEASE) && GOWORK="$$PWD/go.work" go run ./tests/bench $(ARGS)

.PHONY: soak
soak: ## Run services for DURATION (default 1h) beside old snapshots, and check that performance and resource use stay stable
	@cd tests && go run ./endurance -duration $(or $(DURATION),1h) -brokers kafka,rabbitmq -out ../bin/soak.json $(ARGS)

.PHONY: chaos
chaos: $(SERVERS) ## Inject faults for DURATION (default 10m), and count lost, doubled and poisoned events; SERVICES=readme or modes runs one half
ifneq ($(SERVICES),modes)
	@$(SERVERS) -with postgres,rabbitmq,kafka,nats -- \
		go test -count=1 -timeout 0 -v -run TestChaos ./tests/endurance/readme -duration $(or $(DURATION),10m) -seed $(or $(SEED),1)
endif
ifneq ($(SERVICES),readme)
	@cd tests && go run ./endurance -chaos -duration $(or $(DURATION),10m) $(ARGS)
endif

.PHONY: bench_figures
bench_figures: bench_adoption bench_contention bench_requests ## Measure all figures of docs/performance.md into tests/bench/*.json; 32 minutes on an otherwise idle machine
	@go build -o bin/bench ./tests/bench && rm -f tests/bench/results.json
	@bin/bench -json tests/bench/results.json -rtt 1ms -rounds 3 -duration 800ms -drivers pgx,mysql -group ordering
	@bin/bench -json tests/bench/results.json -rounds 3 -drivers pgx -width 1 -group serial
	@bin/bench -json tests/bench/results.json -rtt 1ms -rounds 3 -duration 500ms -drivers pgx,mysql -group batching
	@bin/bench -json tests/bench/results.json -rtt 0s,1ms -rounds 3 -duration 400ms -group pipeline
	@bin/bench -json tests/bench/results.json -rounds 3 -drivers pgx -brokers kafka -width 1 -group many

.PHONY: bench_adoption
bench_adoption: ## Measure only the figures of the README's diff, into tests/bench/adoption.json; 27 minutes
	@go run ./tests/bench -json tests/bench/adoption.json -rtt 1ms -rounds 5 -duration 2s -drivers pgx,mysql -group adoption,connector,pgxpool $(ARGS)

.PHONY: bench_contention
bench_contention: ## Measure only the figures of handlers beside web requests, into tests/bench/contention.json; 3 minutes
	@go run ./tests/bench -json tests/bench/contention.json -rounds 5 -duration 2s -drivers pgx,pq,mysql -group contention $(ARGS)

.PHONY: bench_requests
bench_requests: ## Measure only the figures of web requests beside a backlog, into tests/bench/requests.json; 2 minutes
	@go run ./tests/bench -json tests/bench/requests.json -rounds 2 -duration 8s -group requests $(ARGS)

.PHONY: bench_report
bench_report: ## Generate the tables and the chart of docs/performance.md from tests/bench/*.json
	@cd tests && go run ./bench/report

.PHONY: docs_options
docs_options: RACE =
docs_options: ## Generate docs/options.md from the doc comments of the options
	@$(SETTINGS) go test -vet=off -count=1 -run TestOptionsPageIsCurrent ./tests/repository/docs -renew-options

.PHONY: docs_index
docs_index: RACE =
docs_index: ## Generate tests/INDEX.md from the comments of the tests' packages
	@$(SETTINGS) go test -vet=off -count=1 -run TestTheIndexOfTheTestsIsCurrent ./tests/repository/docs -renew-index

.PHONY: up
up: $(SERVERS) ## Start all servers, print their addresses, and keep them until you leave the shell
	cd tests && ../$(SERVERS) -- $${SHELL:-sh}

# No module requires these modules, so they are tidied last.
LEAVES = cmd/% metrics/alerts _examples/% tests%
.PHONY: tidy
tidy: ## Tidy every go.mod
	@for module in . $(filter-out . $(LEAVES),$(MODULES)) $(filter $(LEAVES),$(MODULES)) tests/stacks; do \
		.ci/standalone --save $$module go mod tidy || exit 1; done

.PHONY: pin
pin: ## Make the published modules and the examples require HEAD, which must be on main, and commit that; see docs/dev/releasing.md
	@go run ./tests/repository/release pin

.PHONY: check_pins
check_pins: RACE =
check_pins: ## Fail if a module requires an outdated or unknown commit of another module
	@$(SETTINGS) go run ./tests/repository/release check

.PHONY: release
release: ## Commit and tag VERSION, such as v0.1.0, of every module, without pushing it; see docs/dev/releasing.md
	@go run ./tests/repository/release tag "$(VERSION)"

# Packages instead of calls: that is stricter, and takes a second for a module instead of minutes. The database is also a Go
# module, for where vuln.go.dev cannot be reached. GOVERSION leaves out what a newer Go mends: users choose theirs. A workspace
# would hide the versions that a module requires.
.PHONY: vulncheck
vulncheck: ## Look for known vulnerabilities in the packages that the modules import
	@$(GO_INSTALL) golang.org/x/vuln/cmd/govulncheck@$(GOVULNCHECK_VERSION)
	@export GOFLAGS= GOWORK=off GOVERSION=go1.999; db=https://vuln.go.dev; \
	date=$$(curl -sfm 10 $$db/index/db.json | grep -oE '[0-9]{4}-[0-9]{2}-[0-9]{2}') || { \
		db=file://$$(go mod download -json golang.org/x/vulndb@latest | sed -n 's/.*"Dir": "\(.*\)".*/\1/p')/data/osv; \
		date=$$(go list -m -f '{{.Time.Format "2006-01-02"}}' golang.org/x/vulndb@latest); }; \
	echo "vulncheck: the database is from $$date, and lacks later reports"; \
	for module in $(MODULES); do \
		found=$$(.ci/standalone $$module "$(CURDIR)/bin/govulncheck" -db "$$db" -scan package ./... 2>&1) && \
			echo "vulncheck $$module: none" || { echo "vulncheck $$module: $$found"; failed=1; }; \
	done; [ -z "$$failed" ]

.PHONY: test_stacks
test_stacks: $(SERVERS) $(LINT) ## Test and lint the module with further drivers and data layers
	@cd tests/stacks && export GOWORK=off && ../../$(SERVERS) -with postgres,mariadb,rabbitmq -- $(GO_TEST) $(NO_DEBUG) ./... && \
		GOFLAGS="$(NO_DEBUG)" ../../$(LINT) run --allow-parallel-runners ./...

.PHONY: test_bucket
test_bucket: RACE =
test_bucket: $(LINT) ## Test and lint the module with an S3 server
	@cd tests/s3test && export $(SETTINGS) GOWORK=off && $(GO_TEST) ./... && ../../$(LINT) run --allow-parallel-runners ./...

.PHONY: tools
tools: $(LINT) ## Build the linter ahead of the targets that use it

.PHONY: settings
settings:
	@$(info export $(SETTINGS)):
