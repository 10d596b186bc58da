// Package services checks that a service gives the same answers with the cache as without it.
// README.md describes the service, the verdict and the files.
package services
