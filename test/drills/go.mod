// The path lies below that of chaos, so that the drills can import its internal packages oracle and rig.
module github.com/go-nearcache/nearcache/test/chaos/drills

go 1.26.0

replace (
	github.com/go-nearcache/nearcache => ../..
	github.com/go-nearcache/nearcache/goredis => ../../goredis
	github.com/go-nearcache/nearcache/source/postgres => ../../source/postgres
	github.com/go-nearcache/nearcache/test/chaos => ../chaos
)

require (
	github.com/go-nearcache/nearcache v0.0.0-20270110115653-700dab659b08
	github.com/go-nearcache/nearcache/goredis v0.0.0-20270110115653-700dab659b08
	github.com/go-nearcache/nearcache/test/chaos v0.0.0-20270110115653-700dab659b08
	github.com/redis/go-redis/v9 v9.23.0
	github.com/redis/rueidis v1.0.80
	go.opentelemetry.io/otel/sdk v1.47.0
	go.opentelemetry.io/otel/trace v1.47.0
	golang.org/x/sys v0.50.0
)

require (
	github.com/cespare/xxhash/v2 v2.3.0 // indirect
	github.com/dgraph-io/ristretto/v2 v2.4.2 // indirect
	github.com/dustin/go-humanize v1.0.1 // indirect
	github.com/go-logr/logr v1.4.4 // indirect
	github.com/go-logr/stdr v1.2.2 // indirect
	github.com/google/uuid v1.6.0 // indirect
	go.opentelemetry.io/auto/sdk v1.2.1 // indirect
	go.opentelemetry.io/otel v1.47.0 // indirect
	go.opentelemetry.io/otel/log v1.47.0 // indirect
	go.opentelemetry.io/otel/metric v1.47.0 // indirect
	go.uber.org/atomic v1.12.0 // indirect
	go.uber.org/goleak v1.3.0 // indirect
)
