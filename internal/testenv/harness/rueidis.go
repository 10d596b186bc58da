package harness

import (
	"testing"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache"
)

// Texts reads an array in which an absent element is "-".
func Texts(t testing.TB, result rueidis.RedisResult) []string {
	t.Helper()
	values, err := result.ToArray()
	Check(t, err)
	all := make([]string, len(values))
	for i, value := range values {
		if all[i], err = value.ToString(); rueidis.IsRedisNil(err) {
			all[i] = "-"
		} else if err != nil {
			t.Fatal(err)
		}
	}
	return all
}

// FewRetries is a RetryDelay for a test in which the drop-in client must fail.
func FewRetries(attempts int, _ rueidis.Completed, _ error) time.Duration {
	if attempts > 3 {
		return -1
	}
	return time.Millisecond
}

// Wrapped is a node with its rueidis.Client.
func Wrapped(t testing.TB, options nearcache.Options) (*nearcache.Client, rueidis.Client) {
	t.Helper()
	node := Open(t, options)
	client, err := node.Rueidis()
	Check(t, err)
	return node, client
}
