package rabbitmq

import (
	"slices"
	"strings"
	"testing"
)

// refusing answers probes as the broker does if the named queues refuse messages.
func refusing(names ...string) func(...string) (bool, error) {
	return func(suffixes ...string) (bool, error) {
		return slices.ContainsFunc(names, func(name string) bool {
			return slices.ContainsFunc(suffixes, func(suffix string) bool { return strings.HasSuffix(nameStart+name, suffix) })
		}), nil
	}
}

func TestSearchSpellsEveryName(t *testing.T) {
	for b := range 256 {
		node := "x-" + strings.Repeat(string([]byte{byte(b)}), 1+b%2*200)
		transport := &fanout{options: FanoutOptions{Options: Options{Node: node}}}
		name := strings.TrimPrefix(transport.newQueueName(), nodeName)
		if found, err := findRefusing(refusing(name)); found != name || err != nil {
			t.Fatalf("found %q, %v; want %q", found, err, name)
		}
	}
}

func TestSearchFindsOnlyARefusingQueue(t *testing.T) {
	names := []string{"a.AB", "b.BA", "ab.AB"}
	if found, _ := findRefusing(refusing(names...)); !slices.Contains(names, found) {
		t.Errorf("found %q, want one of %q", found, names)
	}
	// The queue recovers before each probe of a complete search in turn.
	total := 0
	_, _ = findRefusing(func(suffixes ...string) (bool, error) {
		total++
		return refusing("pod.AB")(suffixes...)
	})
	for left := range total {
		found, _ := findRefusing(func(suffixes ...string) (bool, error) {
			if left--; left < 0 {
				return false, nil
			}
			return refusing("pod.AB")(suffixes...)
		})
		if found != "" {
			t.Fatalf("found %q, which has recovered", found)
		}
	}
}
