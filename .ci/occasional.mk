# Targets for particular changes, for measurements and for releases. The Makefile includes this file, and defines the variables.

GOVULNCHECK_VERSION = v1.11.0

.PHONY: test_short
test_short: ## Run the unit tests of all modules with -race; needs no servers
	@$(TEST) $(SHORT:%=./%/...)

# PostgreSQL and the metrics are optional for `make test`, but their clients have minimum versions too.
.PHONY: test_oldest
test_oldest: $(SERVERS) ## Run make test on the oldest Go, with the minimum versions in the libraries' go.mod files; installs PostgreSQL and NATS
	@$(SERVERS) -with postgres,nats -install
	@GOTOOLCHAIN=go1.25.12 $(MAKE) --no-print-directory test QUICK='$(or $(SUITES),$(QUICK)) ./metrics'

.PHONY: test_release
test_release: $(SERVERS) ## Install every module of HEAD outside the checkout, from a git URL and from a trial release
	@$(SERVERS) -with mariadb -- env $(TEST) -tags release ./tests/repository/release

RELEASE ?= $(shell sed -n 's/^const Latest = "\(.*\)"/\1/p' tests/internal/released/revisions.go)
.PHONY: test_released
test_released: $(SERVERS) $(REPORT) ## Run today's SUITES (default ./tests/ordinary) on the last release or on RELEASE; WITH names the servers
	@.ci/released $(RELEASE) bin/released/$(RELEASE)
	@cd bin/released/$(RELEASE) && INBOX_TEST_RELEASE=$(RELEASE) $(CURDIR)/$(SERVERS) $(if $(WITH),-with $(WITH),$(if $(SUITES),,-with postgres,mariadb,nats)) -- \
		env $(SETTINGS) GOWORK="$$PWD/go.work" $(CURDIR)/$(REPORT) -- $(GO_TEST) -json $(or $(SUITES),./tests/ordinary)

.PHONY: test_compat
test_compat: ## Run apidiff against the last release, and build the released side modules against the current core
	@$(TEST) -tags release ./tests/repository/compatibility

.PHONY: test_leases
test_leases: ## Explore the model of the lease protocol, which runs no library code
	@$(GO_TEST) -tags leases ./tests/storing/leasemodel

.PHONY: test_batching
test_batching: $(SERVERS) ## Run the handler and storage suites with batching enabled
	@INBOX_TEST_BATCHING=64 $(SERVERS) -- env $(TEST) ./tests/once/... ./tests/storing/...

.PHONY: test_versions
test_versions: $(SERVERS) ## Run the database suites on PostgreSQL 12 to 18, MariaDB 11.4 and MySQL 8.0.19, 8.4 and 9.6 (needs micromamba), or on the versions in VERSIONS
	@for version in $(or $(VERSIONS),12 13 14 15 16 17 18 11.4.5 8.0.19 8.4.2 9.6.0); do \
		case $$version in \
			[89].*) server=MYSQL own=mysql others=postgres;; \
			*.*) server=MARIADB own=mysql others=postgres;; \
			*) server=POSTGRES own=partitions others=mysql;; \
		esac; \
		echo "$$server $$version"; \
		env INBOX_TEST_$${server}_VERSION=$$version $(SERVERS) -with postgres,mariadb -- env $(TEST) -skip "//(sqlite|$$others)" \
			$(or $(SUITES),./tests/once/conformance ./tests/storing/stored ./tests/databases/upkeep ./tests/databases/$$own) || exit 1; done
	@$(if $(VERSIONS)$(SUITES),:,$(MAKE) test_brokers)

# test_brokers adds a module to the workspace, whose requirements raise these clients' versions for all modules.
CLIENTS = github.com/IBM/sarama@latest github.com/rabbitmq/amqp091-go@latest github.com/nats-io/nats.go@latest
.PHONY: test_brokers
test_brokers: $(SERVERS) ## Run the broker suites on RabbitMQ 4.2 (needs micromamba) and NATS 2.15, with the newest client libraries
	@rm -rf bin/newest && mkdir bin/newest && cd bin/newest && export GOWORK=off && go mod init newest && \
		go get $(CLIENTS) && GOWORK=$$PWD/go.work go work init . $(TOGETHER:%=../../%)
	@INBOX_TEST_RABBITMQ_VERSION=4.2.5 INBOX_TEST_NATS_VERSION=$(NATS_VERSION) $(SERVERS) $(if $(WITH),-with $(WITH)) -- \
		env $(subst /go.work,/bin/newest/go.work,$(TEST)) $(or $(SUITES),./tests/brokers/...)

# One test function per broker, without t.Parallel, so that one cluster runs at a time.
CLUSTERS ?= nats,rabbitmq,kafka
.PHONY: test_clusters
test_clusters: export INBOX_TEST_NATS_VERSION ?= $(NATS_VERSION)
test_clusters: $(SERVERS) ## Kill and freeze nodes of three-node broker clusters under the presets; CLUSTERS=nats selects brokers
	@$(SERVERS) -with $(CLUSTERS) -install
	@$(TEST) -tags clusters -run "(?i)^Test($$(echo $(CLUSTERS) | tr , '|'))Cluster/$(RUN)" ./tests/brokers/clusters

.PHONY: test_incidents
test_incidents: $(SERVERS) ## Compare inbox status, the console and the alerts of a Prometheus server during incidents and on ordinary days
	@$(SERVERS) -with postgres,rabbitmq -- env $(TEST) -tags incidents ./tests/operating/incidents

.PHONY: test_deployment
test_deployment: $(SERVERS) ## Take one service through deployments, a rollback and faults on each broker, and print its order, deliveries, pauses and log sizes
	@INBOX_TEST_ALL=1 $(SERVERS) -with postgres,rabbitmq,kafka,nats -- env $(TEST) -v ./tests/brokers/deployment

.PHONY: test_drivers
test_drivers: $(SERVERS) ## Run the database suites under otelsql and with mattn/go-sqlite3; needs a C compiler
	@$(SERVERS) -with postgres,mariadb -- env $(TEST) -tags drivers $(or $(SUITES),./tests/once/conformance ./tests/storing/stored)

.PHONY: test_vitess
test_vitess: ## Test on Vitess, which takes minutes to build (needs micromamba); SKIP=Reshard is the short form, on two shards
	@$(TEST) -tags vitess -parallel 4 -skip "$(SKIP)" ./tests/databases/vitess
	@$(if $(SKIP),:,$(MAKE) test_unsharded)

.PHONY: test_unsharded
test_unsharded: $(SERVERS) ## Run the MySQL suites on unsharded keyspaces of Vitess
	@env -u INBOX_TEST_MARIADB INBOX_TEST_UNSHARDED_VITESS=1 $(SERVERS) -with postgres,mariadb -- env $(TEST) -p 1 -parallel 6 \
		-skip "//(sqlite|postgres)" $(or $(SUITES),./tests/once/conformance ./tests/storing/stored ./tests/databases/upkeep)

.PHONY: test_all
test_all: $(SERVERS) ## Run the tests with every pair of faults, and with more events and kills than make test_full; about 90 minutes on two cores
	@INBOX_TEST_ALL=1 $(SERVERS) -- env $(TEST) -timeout 6h ./tests/...

.PHONY: test_bucket
test_bucket: ## Test the archive on a real S3 server, which takes minutes to build
	@cd tests/s3test && GOWORK=off go test -count=$(COUNT) -run "$(RUN)" -timeout 30m ./...

.PHONY: test_console
test_console: ## Test the console in Chromium, which must be installed
	@cd tests/browser && go test -count=$(COUNT) -run "$(RUN)" -timeout 10m ./...

.PHONY: test_stress
test_stress: ## Run every test ten times
	$(MAKE) test_full COUNT=10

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
bench_figures: ## Measure all figures of docs/performance.md into tests/bench/results.json; 8 minutes on an otherwise idle machine
	@go build -o bin/bench ./tests/bench && rm -f tests/bench/results.json
	@bin/bench -json tests/bench/results.json -rtt 1ms -rounds 3 -duration 800ms -drivers pgx,mysql -group adoption,ordering
	@bin/bench -json tests/bench/results.json -rtt 1ms -rounds 3 -duration 500ms -drivers pgx,mysql -group batching
	@bin/bench -json tests/bench/results.json -rtt 0s,1ms -rounds 3 -duration 400ms -group pipeline
	@bin/bench -json tests/bench/results.json -rounds 3 -drivers pgx -brokers kafka -width 1 -group many

.PHONY: bench_report
bench_report: ## Generate the tables and the chart of docs/performance.md from tests/bench/results.json
	@cd tests && go run ./bench/report

.PHONY: docs_options
docs_options: ## Generate docs/options.md from the doc comments of the options
	@cd tests && go test -vet=off -count=1 -run TestOptionsPageIsCurrent ./repository/docs -renew-options

.PHONY: up
up: $(SERVERS) ## Start all servers, print their addresses, and keep them until you leave the shell
	cd tests && ../$(SERVERS) -- $${SHELL:-sh}

# No module requires these modules, so they are tidied last.
LEAVES = cmd/% metrics/alerts _examples/% tests%
.PHONY: tidy
tidy: ## Tidy every go.mod
	@for module in . $(filter-out . $(LEAVES),$(MODULES)) $(filter $(LEAVES),$(MODULES)); do \
		.ci/standalone --save $$module go mod tidy || exit 1; done

.PHONY: pin
pin: ## Make the published modules and the folders in EXAMPLES require HEAD, which must be on main, and commit that; see docs/dev/releasing.md
	@go run ./tests/repository/release pin $(EXAMPLES)

.PHONY: check_pins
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
	@export GOFLAGS= GOWORK=off GOVERSION=go1.999; db=https://vuln.go.dev; curl -sfm 10 -o /dev/null $$db/index/db.json || \
		db=file://$$(go mod download -json golang.org/x/vulndb@latest | sed -n 's/.*"Dir": "\(.*\)".*/\1/p')/data/osv; \
	for module in $(MODULES); do \
		found=$$(.ci/standalone $$module $(CURDIR)/bin/govulncheck -db $$db -scan package ./... 2>&1) && \
			echo "vulncheck $$module: none" || { echo "vulncheck $$module: $$found"; failed=1; }; \
	done; [ -z "$$failed" ]

.PHONY: tools
tools: $(LINT) ## Build the linter ahead of the targets that use it

.PHONY: settings
settings:
	@$(info export $(SETTINGS)):
