package goredis

import (
	"slices"
	"testing"

	"github.com/redis/go-redis/v9"
)

// imitate changes a name that this package expects in go-redis, and repeats the self-test.
func imitate[T any](t *testing.T, name *T, changed T) {
	set := func(value T) {
		*name = value
		layouts.Store(nil)
		getOffset = checkedGetOffset()
		selfTested = selfTest()
	}
	known := *name
	set(changed)
	t.Cleanup(func() { set(known) })
}

// These functions imitate a version of go-redis with other internals. Their tests must not be parallel.

func ForgetTransactions(t *testing.T)  { imitate(t, &dedicatingMethods, nil) }
func ForgetAutoPipelines(t *testing.T) { imitate(t, &autoPipelineTypes, nil) }
func MistakeFullDuplex(t *testing.T)   { imitate(t, &autoPipelineTypes, []string{"("}) }
func ForgetContexts(t *testing.T)      { imitate(t, &contextField, "renamed") }
func ForgetSubscriptions(t *testing.T) { imitate(t, &subscriptionType, "(*Renamed).") }
func ForgetPipelinePool(t *testing.T)  { imitate(t, &pipelinePoolEntry, "Renamed") }
func ForgetNodeTable(t *testing.T)     { imitate(t, &nodeTableField, "renamed") }

// FailedChecks runs the self-test.
func FailedChecks() []string { return selfTest().consequences }

// OwnContext is the function that reads the unexported field.
var OwnContext = ownContext

type channels []string

func (c *channels) noteMessage(channel string) { *c = append(*c, channel) }

// ScanChannels returns the channels of the messages in a stream that arrives in pieces.
func ScanChannels(stream string, pieceSize int) []string {
	var found channels
	scanner := messageScanner{subscriber: &found}
	for piece := range slices.Chunk([]byte(stream), pieceSize) {
		scanner.scan(piece)
	}
	return found
}

// HookOf returns the hook that Attach has added.
func HookOf(near *Near) redis.Hook { return near.hook }
