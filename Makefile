# The root module and the nested modules.
MODULES := . $(patsubst ./%/go.mod,%,$(shell find . -mindepth 2 -name go.mod -not -path './.cache/*' -not -path './internal/testserver/*' | sort))

# This module only builds the etcd server for the tests.
SERVERS := internal/testserver/etcd

# staticcheck must support our version of Go, so update both together.
STATICCHECK := honnef.co/go/tools/cmd/staticcheck@v0.8.2

# $(call each,COMMAND[,MODULES]) runs COMMAND for every module m, all of them even if one fails.
each = @failed=0; for m in $(or $(2),$(MODULES)); do $(1) || failed=1; done; exit $$failed

# make test runs all tests with -short: tests that take long are skipped, and others repeat
# their steps less often. make test-long runs them without -short. Both use the race
# detector and real servers, and a missing server is a failure.
#
# Tests wait most of the time, so make runs several of these groups at the same time, the
# longest first. Each package is reported as soon as it has finished. "make test-pg" runs one
# group.
BACKENDS := pg mysql etcd zk redis redlock
GROUPS := $(addprefix test-,root $(BACKENDS) $(filter-out .,$(MODULES)))
GOTEST = test -race -count=1 -vet=off -p 1 -timeout 30m $(TESTFLAGS)
test test-long $(GROUPS): export FENCELOCK_TEST_REQUIRE = 1
# By default, every process with the race detector sleeps for a second before it exits.
test test-long $(GROUPS): export GORACE = atexit_sleep_ms=100

.PHONY: test test-long $(GROUPS)
test: servers vet
	@$(MAKE) --no-print-directory -k -j3 $(GROUPS) TESTFLAGS=-short

test-long: servers
	@$(MAKE) --no-print-directory -k -j2 $(GROUPS) TESTFLAGS=
	@$(MAKE) --no-print-directory test-newest
	@scripts/test-release

$(BACKENDS:%=test-%): test-%:
	@go $(GOTEST) ./$*

test-root:
	@go $(GOTEST) $$(go list ./... | grep -vxF "$$(go list $(BACKENDS:%=./%))")

$(patsubst %,test-%,$(filter-out .,$(MODULES))): test-%:
	@go -C $* $(GOTEST) ./...

# The conformance suites with the newest version of each client; go.mod names the oldest.
.PHONY: test-newest
test-newest: export FENCELOCK_TEST_REQUIRE = 1
test-newest: servers
	@scripts/test-newest -timeout 30m

# The oldest and the newest servers, MySQL and Valkey. Needs micromamba.
.PHONY: test-other-servers
test-other-servers: export FENCELOCK_TEST_REQUIRE = 1
test-other-servers: export GORACE = atexit_sleep_ms=100
test-other-servers: servers
	@scripts/test-other-servers -short

# Looks for rare faults: runs the tests twenty times, without -short and with more repetitions.
.PHONY: soak
soak: export FENCELOCK_TEST_REQUIRE = 1
soak: export FENCELOCK_TEST_SOAK = 1
soak: servers
	go test -race -count=20 -p 1 -timeout 3h ./internal/lease ./mem ./redis ./redlock

.PHONY: bench
bench: servers
	$(call each,go -C $$m test -run '^$$' -bench . -benchmem -p 1 ./...)

# Pauses and kills workers and servers, cuts connections and deletes locks. Then it checks what
# the workers have recorded: make torture SEED=1 BACKEND=redis DURATION=90s
SEED := 1
BACKEND := redis
DURATION := 90s
.PHONY: torture torture-mustfail
torture: servers
	go -C internal/torture test -v -count=1 -timeout 0 -run TestTorture . -seed $(SEED) -backend $(BACKEND) -duration $(DURATION)

# Removes one safety check at a time from a copy of the code. A test must fail each time.
torture-mustfail: servers
	go -C internal/torture test -v -count=1 -timeout 0 -run TestSabotage .

# Fuzzes the code that parses lock names and replies of servers: make fuzz FUZZTIME=1m
FUZZTIME := 10s
.PHONY: fuzz
fuzz:
	set -e; for p in redis redlock internal/redisnode mysql etcd zk; do \
	  for f in $$(go test -list '^Fuzz' ./$$p | grep ^Fuzz); do \
	    go test -run '^$$' -fuzz "^$$f$$" -fuzztime $(FUZZTIME) ./$$p; \
	  done; \
	done

# The coupon sale: make coupon ARGS='-d 3s -json'
.PHONY: coupon
coupon:
	go -C examples run ./coupon $(ARGS)

.PHONY: lint fmt tidy vet staticcheck
lint: fmt tidy vet staticcheck

fmt:
	@unformatted=$$(gofmt -l .) && [ -z "$$unformatted" ] || { echo "run gofmt -w on:"; echo "$$unformatted"; exit 1; }

tidy:
	$(call each,go -C $$m mod tidy -diff,$(MODULES) $(SERVERS))

vet:
	$(call each,go -C $$m vet -race ./...)

# staticcheck uses -race, as the tests do, so that both share the build cache.
staticcheck:
	@GOBIN=$(CURDIR)/.cache/bin go install $(STATICCHECK)
	$(call each,(cd $$m && GOFLAGS=-race $(CURDIR)/.cache/bin/staticcheck ./...))

# Installs what the tests start and this machine lacks.
.PHONY: servers
servers:
	@scripts/servers
