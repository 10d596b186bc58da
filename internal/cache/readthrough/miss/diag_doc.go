// Package diag owns what the reads of one cache record for its operator: counters, warnings, and reasons for Explain.
//
// It calls only the logger.
package miss
