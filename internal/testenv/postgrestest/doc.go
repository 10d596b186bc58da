// Package postgrestest starts a real PostgreSQL for tests and examples: a cluster of its own in a private directory, on a free loopback
// port, beside whatever else runs on the machine. It ends with the process that started it, however that ends.
package postgrestest
