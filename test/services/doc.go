// Package services checks that a service gives the same answers with the cache as without it.
//
// One multi-tenant service runs twice: straight on PostgreSQL, and through nearcache on three nodes. Seeded requests go
// to both over HTTP, and some clients give up. Each cached answer must be one that the uncached service gave within the
// bound, and the two databases must end equal. A seed also chooses the web framework, and the features of the caches
// and of the service.
//
//	make services           # 20 seeds
//	make services SEED=7    # one seed; the order of goroutines varies between runs
//
// The files are:
//
//	service.go      the handlers, which both sides share; add an endpoint here
//	database.go     the schema with row-level security, and the queries of pgx and GORM
//	frameworks.go   Gin, chi and Fiber, and how each puts the tenant into the context
//	baggage.go      the tenant in OpenTelemetry's baggage
//	transaction.go  a transaction for each request, and the invalidations that follow it
//	dataloader.go   the dataloaders that merge the queries of concurrent loads
//	caches.go       the features of a seed, and the caches or their uncached stand-ins; add a feature here
//	clients.go      the seeded requests
//	judge.go        the verdict on a history
package services
