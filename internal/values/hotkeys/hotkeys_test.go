package hotkeys

import (
	"slices"
	"strconv"
	"sync"
	"testing"
)

func TestFewAreCountedExactly(t *testing.T) {
	var c Counter
	for range 3 {
		c.Add("user:", "1")
		c.Add("", "user:2")
	}
	c.Add("user:", "2")
	c.Add("user:", "3")
	if got, want := c.Top(2), []Count{{"user:2", 4}, {"user:1", 3}}; !slices.Equal(got, want) {
		t.Errorf("%v, want %v", got, want)
	}
	if got := new(Counter).Top(5); len(got) != 0 {
		t.Errorf("an empty counter has %v", got)
	}
}

// One in ten is the same key among a million others. The estimate is within a fifth, which is more than five standard deviations.
func TestManyAreEstimatedInLittleMemory(t *testing.T) {
	const adders, each = 4, 250_000
	var c Counter
	var running sync.WaitGroup
	for a := range adders {
		running.Go(func() {
			for i := range each {
				if i%10 == 0 {
					c.Add("hot", "")
				} else {
					c.Add("cold:", strconv.Itoa(a*each+i))
				}
			}
		})
	}
	running.Wait()
	top := c.Top(2)
	if want := uint64(adders * each / 10); top[0].Key != "hot" || top[0].Count < want*4/5 || top[0].Count > want*6/5 {
		t.Errorf("%v, want hot about %d times", top, want)
	}
	if len(c.counts) > room {
		t.Errorf("%d keys are remembered", len(c.counts))
	}
}
