// Package dial opens one connection to Redis.
package dial
