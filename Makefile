# The everyday targets; .ci/occasional.mk has the others, and `make help` lists both. .ci/stages has the special suites.
#
# `make test` needs only Go 1.27. `test_full`, `bench` and `up` also need Java 25 and Maven 3.10 (for Apache
# Kafka), and install PostgreSQL, MariaDB, RabbitMQ, NATS and Redis from Debian's packages where they are missing.

GOLANGCI_LINT_VERSION = v2.16.0
NATS_VERSION          = 2.15.4

LINT    = bin/golangci-lint-$(GOLANGCI_LINT_VERSION)
SERVERS = bin/servers
REPORT  = bin/report
# The modules of the repository, by folder. tests/stacks has outdated drivers on purpose, and `.ci/run drivers:stacks` tests and lints it.
MODULES = $(patsubst %/,%,$(dir $(shell git ls-files --cached --others --exclude-standard 'go.mod' '*/go.mod' ':!*/testdata/*' ':!tests/stacks')))
# Those whose tests need nothing installed, and those whose tests need the servers.
SHORT = . inboxtest archive metrics metrics/alerts otelinbox pgxinbox console brokers/amqp brokers/kafka brokers/nats cmd/inbox \
	_examples/quickstart _examples/console _examples/payment _examples/cqrs _examples/archive _examples/tenants
REAL  = tests _examples/basic _examples/datalayers _examples/brokers _examples/bulk _examples/outbox-inbox \
	_examples/monitoring _examples/service
# The packages of `make test`: the suites with cases that need no server, except the largest, which would take a new machine over four
# minutes. tests/README.md names those. The slowest come first, and a package that mostly waits alternates with one that mostly computes.
QUICK = $(addprefix ./tests/,storing/stored once/batching once/conformance storing/onfailure ordinary once/joining ordinary/neighbours \
	once/publishing once/habits brokers/delivery operating/histories storing/failures watermill/middlewares brokers/retries \
	ordinary/poisonqueue once/faults brokers/poisoning operating/risks watermill/wiring watermill/start brokers/forgetting \
	storing/progress operating/windows operating/erasure once/identities operating/pages operating/tools ordinary/sharing once/autojoin \
	watermill/returns databases/copying databases/contract watermill/examples watermill/handlertests watermill/cqrs) $(UNITS)
UNITS = ./... ./inboxtest/... ./otelinbox/... ./pgxinbox/... ./console/... ./brokers/amqp/... ./brokers/kafka/... ./brokers/nats/...
# The default .ci/run has the race detector for these packages, whose subject is concurrency, and runs the others without it.
RACED   = ./tests/endurance/readme ./tests/storing/stored ./tests/databases/outages ./tests/once/conformance ./tests/storing/onfailure \
	./tests/once/joining ./tests/once/batching ./tests/once/publishing ./tests/once/autojoin ./tests/once/habits ./tests/ordinary/poisonqueue $(UNITS)
ALL     = $(REAL:%=./%/...) $(SHORT:%=./%/...)
# These packages test the examples' commands, the size of programs and the tests' own servers. Only `make test_full` runs them.
WEEKLY  = ./tests/repository/examples ./tests/repository/linker ./tests/internal/servers
UNRACED = $(filter-out $(WEEKLY) $(call folders,$(RACED)),$(call folders,$(ALL)))
folders = $(subst $(CURDIR),.,$(shell go list -find -f '{{.Dir}}' $(1)))
PACKAGES_AT_ONCE = 3
# How often the targets run each test, and which. SUITES selects other packages.
COUNT ?= 1
RUN   ?= .

# The linter and `make test` use go.work, in which each dependency has one version, and the same flags. So a new machine compiles
# everything once. .ci/standalone and `.ci/run packaging:install` use the versions in each module's own go.mod, as users get them.
WORKSPACE = $(or $(WORKSPACE_FILE),$(CURDIR)/go.work)
TOGETHER  = $(filter-out tests/s3test,$(MODULES))
# SQLite is C that was translated to Go, in which looking for races takes most of the time of its tests, and finds nothing
# of ours. Only this package can be left out: others, even compress/flate, have copies of generic code, which the linker may use
# for all. Such a copy does not tell the detector about its locks and allocations, so races are reported that do not exist.
RACE      = -race -gcflags=modernc.org/sqlite/lib=-race=false
# Debug information costs time to compile and to link, and stack traces do not need it.
NO_DEBUG  = -gcflags=all=-dwarf=false -ldflags=-s
# Inlining is almost half of the time that dependencies take to compile. It stays on in the code that the tests keep busy, and in
# the code whose frames the library reads from a stack. The cloud SDKs are large and hardly run, so they are not optimised at all.
INLINED   = std work modernc.org/... github.com/watermill-inbox/... github.com/ThreeDotsLabs/... github.com/jackc/... \
	github.com/lib/... github.com/go-sql-driver/...
CLOUD     = github.com/aws github.com/Azure cloud.google.com google.golang.org/api github.com/envoyproxy github.com/apache/arrow-go
UNTUNED   = '-gcflags=all=-dwarf=false -l' $(INLINED:%=-gcflags=%=-dwarf=false) $(CLOUD:%='-gcflags=%/...=-dwarf=false -N -l')
# Without the sleep of a second at the end of each process, in which other goroutines might still race. Collecting garbage less
# often saves the compiler and the tests about 15 % of their time. Only the race detector needs a C compiler.
SETTINGS  = GOWORK="$(WORKSPACE)" GOFLAGS="$(shell GOWORK=off go env GOFLAGS) $(NO_DEBUG) $(UNTUNED) $(RACE)" CGO_ENABLED=$(if $(RACE),1,0) \
	GORACE="$(GORACE) atexit_sleep_ms=0" GOGC=400 GOMEMLIMIT=2GiB
# Without vet, which is part of `make lint`.
GO_TEST   = go test -vet=off -p $(PACKAGES_AT_ONCE) -count=$(COUNT) -run "$(RUN)" -timeout 30m
# .ci/run sets TIMES to a file, in which it collects the time of each package.
TIMED     = $(if $(TIMES),-times "$(TIMES)")

.DEFAULT_GOAL = help
.PHONY: help
help: ## List the targets
	@awk -F ':.*## ' 'FNR == 1 {print (NR == 1 ? "Everyday targets:" : "\nOccasional targets (" FILENAME "):")} \
		/^[a-z_]+:.*## / {printf "  %-14s %s\n", $$1, $$2}' $(MAKEFILE_LIST)

.PHONY: quickstart
quickstart: ## Deliver events several times through a failing handler and show that each took effect once
	@.ci/standalone _examples/quickstart go build -o ../../bin/quickstart .
	@bin/quickstart $(ARGS)

# $(call install,FLAGS) installs servers, which leaves a processor idle, and meanwhile compiles what every suite imports.
install = $(SETTINGS) go build ./tests/internal/... & $(SERVERS) $(1) -install; installed=$$?; wait $$! && exit $$installed

# -short omits slow tests and tests whose servers are missing. The tags omit files that import Prometheus or start their own
# servers. The race detector would need a C compiler. -o keeps the test binaries, so Go links only the changed ones again.
.PHONY: test
test: RACE =
test: PACKAGES_AT_ONCE = 4
test: export INBOX_TEST_NATS_VERSION ?= $(NATS_VERSION)
test: $(SERVERS) $(REPORT) ## Run the unit tests, and the suites' cases on SQLite and NATS; needs only Go
	@$(call install,-with nats)
	@$(SERVERS) -with nats -- env $(SETTINGS) $(REPORT) $(TIMED) -note "$(FULL_ADDS)" -- \
		$(GO_TEST) -json -short -tags quick,sharedservers -o bin/tests/ $(or $(SUITES),$(QUICK))

FULL_ADDS = make test_full adds -race, PostgreSQL, MariaDB, RabbitMQ, Kafka, Redis, PgBouncer, server outages, upgrades, \
	pairs of faults, large tables, slow cases, the largest suites, the archive, the metrics, the examples and the docs.

.PHONY: test_full
test_full: $(SERVERS) $(REPORT) ## Run every test with -race on real servers, which it installs and starts
	@$(call install)
	@$(SERVERS) -- env $(SETTINGS) $(REPORT) $(TIMED) -- $(GO_TEST) -json $(or $(SUITES),$(ALL))

.PHONY: docs
docs: RACE =
docs: ## Check the links and code blocks of the docs
	@$(SETTINGS) go test -vet=off -count=1 ./tests/repository/docs

.PHONY: lint
lint: RACE =
lint: $(LINT) ## Check style and common mistakes in every module of the workspace
	@for module in $(TOGETHER); do .ci/standalone $$module go list -deps -test ./... >/dev/null || \
		{ echo "$$module: run make tidy"; exit 1; }; done # a workspace hides a requirement that is missing
	@$(SETTINGS) GOMEMLIMIT=6GiB $(LINT) run --allow-parallel-runners $(TOGETHER:%=./%/...)

# To lint every module, a new machine must first download and compile all their dependencies, which takes longer than the tests.
BASE  ?= origin/main
LINTED = '*.go' ':!*/testdata/*' ':!tests/stacks' ':!tests/s3test'
.PHONY: check
check: RACE =
check: fmt ## Check a change: format, lint the packages that differ from BASE (default origin/main), and run the targets docs and test
	@files=$$(git diff --name-only --diff-filter=d --merge-base $(BASE) -- $(LINTED) && git ls-files --others --exclude-standard -- $(LINTED)) && \
		if [ -n "$$files" ]; then $(SETTINGS) $(LINT) run --allow-parallel-runners $$(dirname $$files | sort -u | sed 's,^,./,'); fi
	@$(MAKE) --no-print-directory docs test

.PHONY: fmt
fmt: $(LINT) ## Format every module
	@for module in $(MODULES); do (cd $$module && "$(CURDIR)/$(LINT)" fmt ./...) || exit 1; done

# The standard library has the flags of the tests, so it is compiled once. Only the code that does the analysis is worth inlining.
GO_INSTALL = GOFLAGS= GOWORK=off CGO_ENABLED=0 GOGC=400 GOBIN="$(CURDIR)/bin" go install -ldflags='-s -w' '-gcflags=all=-dwarf=false -l' \
	$(patsubst %,-gcflags=%=-dwarf=false,std golang.org/x/tools/... honnef.co/...)
$(LINT):
	@echo "building golangci-lint $(GOLANGCI_LINT_VERSION), some minutes"
	$(GO_INSTALL) github.com/golangci/golangci-lint/v2/cmd/golangci-lint@$(GOLANGCI_LINT_VERSION)
	mv bin/golangci-lint $@

.PHONY: $(SERVERS) $(REPORT)
$(SERVERS) $(REPORT): # always: go's cache knows better than make what is up to date
	@$(SETTINGS) go build -o $@ ./tests/cmd/$(@F)

include .ci/occasional.mk
