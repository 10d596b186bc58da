// Package recipes has the code of https://github.com/go-nearcache/nearcache/blob/main/docs/recipes.md.
// Each file is one recipe, to be copied into your service:
//
//   - apikeys.go: API keys and permissions that a revocation reaches within the staleness bound
//   - etag.go: an HTTP handler on a derived value, with ETag and 304
//   - iam.go: short-lived tokens for Redis
package recipes
