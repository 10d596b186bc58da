// Package spec describes one cache to the stages of a miss: its options, its loaders, and the hooks through which
// features such as fail-safe take part.
//
// It owns no state that changes after the first read, and calls no stage.
package miss
