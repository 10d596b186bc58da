.DEFAULT_GOAL := help
.PHONY: help demo live test test-all matrix test-kafka test-rabbitmq test-go-redis test-versions faults bench patterns incidents services simulate planted loads programs chaos drills model compat hitratio lint docs api test-go-get fuzz examples ci clean

help: ## show this list
	@awk -F ':.*## ' '/^[a-z-]+:.*## / { printf "  make %-10s %s\n", $$1, $$2 }' $(MAKEFILE_LIST)

demo: ## three nodes keep their caches coherent: REDIS_ADDR=host:port uses a server that runs, else one is started
	@test -n "$(REDIS_ADDR)" || scripts/install redis-server redis-cli
	@cd examples && go run ./quickstart

live: ## open a page that shows coherence happening; REDIS_ADDR=host:port uses a server that runs, else one is started
	@test -n "$(REDIS_ADDR)" || scripts/install redis-server
	@cd examples && go run ./live -open

test: ## test the root module, goredis and the simulation; RACE=1 adds the race detector; TESTFLAGS go to go test
	@scripts/test $(TESTFLAGS)

test-all: export RACE = 1
test-all: test ## with the race detector, also test the other modules, brokers, PostgreSQL, the browser and large fleets
	@scripts/test-full $(TESTFLAGS)

matrix: ## test on every server version that can be fetched, with and without I/O threads; VERSIONS and RUN narrow it
	@scripts/matrix

test-kafka: ## test broadcast/kafka on a real Apache Kafka, which Maven fetches; TESTFLAGS go to go test
	@scripts/test-kafka $(TESTFLAGS)

test-rabbitmq: ## test broadcast/rabbitmq on RabbitMQ 4, which micromamba fetches, also with three brokers; TESTFLAGS go to go test
	@scripts/test-rabbitmq $(TESTFLAGS)

test-go-redis: ## run go-redis's own tests with and without Attach, on the oldest supported and the newest go-redis; TESTFLAGS go to the tests
	@scripts/test-go-redis $(TESTFLAGS)
	@NEARCACHE_GO_REDIS=latest scripts/test-go-redis $(TESTFLAGS)

faults: ## put the bus under every fault of every transport with a large fleet: NODES (default 100); TESTFLAGS go to go test
	@scripts/install redis-server rabbitmq-server
	@for module in broadcast broadcast/gossip broadcast/kafka broadcast/nats broadcast/rabbitmq; do \
		(cd $$module && NEARCACHE_FAULT_NODES=$(or $(NODES),100) go test -tags full -v -count=1 -parallel 1 -timeout 60m -run 'Conformance|Fault' $(TESTFLAGS) .) || exit 1; \
	done

bench: ## measure side by side with other caches, and write bench/RESULTS.md and the chart: ONLY (suites with commas), ROUNDS (default 21)
	@scripts/install redis-server
	@cd bench && go run . -write -only '$(ONLY)' $(if $(ROUNDS),-rounds $(ROUNDS))

hitratio: ## replay accesses on L1, ristretto, otter and theine: TRACES="file ..." (one key a line) replaces the generated workloads
	@cd bench && go run ./hitratio $(HITRATIOFLAGS) $(abspath $(TRACES))

patterns: ## compare the transports, check the staleness bound on them, and write the tables of docs/design/bus.md: ONLY (speed or bound)
	@scripts/install redis-server rabbitmq-server
	@cd bench/patterns && go run . -only '$(ONLY)' -docs ../../docs/design -details RESULTS.md

incidents: ## cause incidents in real fleets and check the alerts, in four minutes on an idle machine; TESTFLAGS go to go test
	@scripts/install redis-server
	@go test -C examples/observability/incidents -tags full,incidents -count=1 -v -run TestAllIncidents $(TESTFLAGS)

services: ## a service on Gin, chi, Fiber, GORM and pgx with and without the cache, every response judged: SEEDS (default 20), SEED (the first seed; alone, the only one); TESTFLAGS go to go test
	@scripts/install redis-server postgres
	@cd test/services && go test -tags nomsgpack -count=1 -v -run '^TestSameAnswers$$' -seed $(or $(SEED),0) -seeds $(or $(SEEDS),$(if $(SEED),1,20)) $(TESTFLAGS)

simulate: ## generated options, calls and faults in virtual time, every run judged: DURATION (default 1m), SEED (the first seed; alone, the only one), OPTION (only seeds with these, names with commas)
	@cd test/simulation && GODEBUG=tracebacklabels=1 go test -v -run '^TestSimulate$$' -timeout 0 -option '$(OPTION)' -duration $(or $(DURATION),$(if $(SEED),0,1m)) -seed $(or $(SEED),0)

planted: ## how soon the simulation finds each fault that is planted in the library: DURATION (for each, default 2m), RUN (selects faults), SEED, OPTION
	@cd test/simulation && go run ./planted -duration $(or $(DURATION),2m) -seed $(or $(SEED),0) -run '$(RUN)' -option '$(OPTION)'

loads: ## generated services with slow, limited and batched sources, compared with releases: SEEDS (default 500), SEED (the first seed; alone, the only one), AGAINST (commits and cache-aside, with commas), SUBJECT (a commit in place of the tree)
	@releases=$$(scripts/releases) && GOFLAGS="$$(scripts/goflags) -trimpath" GOGC=400 go run ./test/loads \
		-seed $(or $(SEED),1) -seeds $(or $(SEEDS),$(if $(SEED),1,500)) -subject '$(or $(SUBJECT),tree)' \
		-against "$(or $(AGAINST),$$(echo "$$releases" | tail -n 2 | tr '\n' ,)cache-aside)"

programs: ## generated programs on the drop-in clients, compared with clients without a cache: SEEDS (default 200), SEED (the first seed; alone, the only one)
	@scripts/install redis-server
	@GOFLAGS="$$(scripts/goflags)" go test -C goredis -vet=off -tags full -count=1 -v -timeout 0 -run '^TestGeneratedPrograms$$' \
		-program $(or $(SEED),1) -programs $(or $(SEEDS),$(if $(SEED),1,200))

chaos: ## readers, writers and faults, every read judged: DURATION (default 1m), SEED (default: a random one), TOPOLOGY (single, name, cluster, sentinel, replicas, bus), OPTION (RequireKeyTracking)
	@scripts/install redis-server postgres
	@cd test/chaos && go run . -topology $(or $(TOPOLOGY),single) -option '$(OPTION)' -duration $(or $(DURATION),1m) -seed $(or $(SEED),0)

drills: ## ordinary events of operations beside plain clients, judged for availability: EVENT and CLIENT (names with commas), SEED, TOPOLOGY (single, cluster, sentinel), DRILLFLAGS
	@scripts/install redis-server
	@cd test/drills && go run . -event '$(EVENT)' -client '$(CLIENT)' -seed $(or $(SEED),0) -topology $(or $(TOPOLOGY),single) $(DRILLFLAGS)

compat: ## run nodes of each release and of this tree side by side on one Redis, and judge what they read: DURATION (default 1m)
	@scripts/install redis-server
	@DURATION=$(or $(DURATION),1m) scripts/compat

model: ## check the protocol in a model checker, and that it fails without each of its precautions
	@test/model/check

lint: ## check format, go vet and golangci-lint
	@scripts/lint

docs: ## regenerate docs/configuration.md from the source
	@go test -vet=off -count=1 ./test/integration/manual -run TestConfigurationPage -update

api: ## compare the exported API with each release, and fail on what is gone or changed
	@scripts/api

test-go-get: ## install every module from a git URL of this repository, and run the program of README.md and copies of the examples
	@scripts/test-go-get

test-versions: ## test with the oldest and the newest dependencies, and with the newest Go: ONLY (oldest, newest or go), MODULES (folders with spaces; default: those that need only Redis)
	@scripts/test-versions $(or $(ONLY),all) $(MODULES)

fuzz: ## fuzz each target for FUZZTIME (default 10s)
	@scripts/fuzz

examples: ## build and run the examples, on servers that are started for them: ONLY (names with spaces)
	@scripts/examples $(ONLY)

ci: ## what the continuous integration runs
	@.ci/run

clean: ## remove what was built
	@rm -rf bin
