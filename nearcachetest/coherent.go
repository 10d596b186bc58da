package nearcachetest

import (
	"context"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache/internal/base/background"
)

// EventuallyCoherent polls the key on each node until all nodes return want in the same round. It ends the test if that
// takes longer than within. Values are compared with reflect.DeepEqual.
func EventuallyCoherent[V any, K comparable](
	t testing.TB, within time.Duration, key K, want V, nodes ...ReaderOf[K, V],
) {
	t.Helper()
	if len(nodes) == 0 {
		t.Fatalf("nearcachetest: EventuallyCoherent needs a node to read from")
	}
	ctx, cancel := context.WithTimeout(t.Context(), within)
	defer cancel()
	answers := slices.Repeat([]string{"no answer"}, len(nodes))
	for {
		coherent := true
		for i, node := range nodes {
			value, err := node.Get(ctx, key)
			if ctx.Err() != nil {
				break // the timeout interrupted this read, so report the previous round's answers
			}
			coherent = coherent && err == nil && reflect.DeepEqual(value, want)
			answers[i] = describe(value, err)
		}
		if coherent && ctx.Err() == nil {
			return
		}
		if background.Pause(ctx, pace(within)) != nil {
			var b strings.Builder
			for i, answer := range answers {
				fmt.Fprintf(&b, "\n\tnode %d: %s", i, answer)
			}
			t.Fatalf("nearcachetest: timed out after %v waiting until %.100q is %s on every node; the last results were:%s",
				within, fmt.Sprint(key), describe(want, nil), &b)
		}
	}
}

// pace returns the pause between two polls: 1 % of the timeout or staleness bound, but from 100 µs to 10 ms. That is
// frequent enough to see a violation, and leaves CPU time to the code under test.
func pace(of time.Duration) time.Duration {
	return min(max(of/100, 100*time.Microsecond), 10*time.Millisecond)
}

// describe formats the result of a read for a failure message, cut to 200 characters.
func describe(value any, err error) string {
	if err != nil {
		return fmt.Sprintf("%.200v", err)
	}
	if text, ok := value.(string); ok {
		return fmt.Sprintf("%.200q", text)
	}
	return fmt.Sprintf("%.200s", fmt.Sprintf("%+v", value))
}
