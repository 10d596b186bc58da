package send

import (
	"errors"
	"slices"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-nearcache/nearcache/internal/base/errs"
	"github.com/go-nearcache/nearcache/internal/testenv/virtualtime"
)

// enterMany fills the round trips that may be under way, and returns the fetches of the keys that come after.
func enterMany(t *testing.T, c *fetchQueue, keys ...string) []*fetch {
	t.Helper()
	for range maxRoundTrips {
		if c.enter("first", false) != nil {
			t.Fatal("one of the first has to wait for others")
		}
	}
	var waiting []*fetch
	for _, key := range keys {
		f := c.enter(key, false)
		if f == nil {
			t.Fatalf("%q makes a round trip of its own", key)
		}
		waiting = append(waiting, f)
	}
	return waiting
}

// sizes makes a fetchQueue send nothing and note how many it would have.
func sizes(c *fetchQueue) (noted func() []int) {
	var all []int
	c.send = func(batch []*fetch) {
		all = append(all, len(batch)) // in one goroutine at a time in these tests, and read after close
		deliver(batch, nil)
	}
	return func() []int {
		c.close()
		return all
	}
}

// What comes while enough round trips are under way shares the next, and no round trip is forgotten.
func TestFetchesThatWaitTravelTogether(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		var c fetchQueue
		sent := sizes(&c)
		waiting := enterMany(t, &c, "a", "b", "c")
		c.leave()
		for _, f := range waiting {
			if <-f.done; f.Err != nil {
				t.Errorf("%q: %v", f.key, f.Err)
			}
		}
		synctest.Wait()
		if c.running != maxRoundTrips-1 {
			t.Errorf("%d round trips are thought to be under way, of %d", c.running, maxRoundTrips-1)
		}
		if got := sent(); !slices.Equal(got, []int{3}) {
			t.Errorf("sent together: %d", got)
		}
	})
}

// Round trips that hang hold nobody up for longer than the hedge delay.
func TestFetchesDoNotWaitForWhatHangs(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		var c fetchQueue
		sent := sizes(&c)
		began := time.Now()
		for _, f := range enterMany(t, &c, "a", "b") {
			<-f.done
		}
		if took := time.Since(began); took != maxQueueWait {
			t.Errorf("they waited for %v", took)
		}
		again := c.enter("c", false)
		<-again.done
		if took := time.Since(began); took != 2*maxQueueWait {
			t.Errorf("the next one waited until %v", took)
		}
		synctest.Wait()
		if c.running != maxRoundTrips {
			t.Errorf("%d round trips are thought to be under way, of %d", c.running, maxRoundTrips)
		}
		if got := sent(); !slices.Equal(got, []int{2, 1}) {
			t.Errorf("sent together: %d", got)
		}
	})
}

func TestFetchesTogetherAreBounded(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		var c fetchQueue
		sent := sizes(&c)
		keys := make([]string, maxRoundTrips*maxBatch+1)
		for i := range keys {
			keys[i] = strconv.Itoa(i)
		}
		waiting := enterMany(t, &c, keys...)
		c.leave()
		for _, f := range waiting {
			<-f.done
		}
		if got := sent(); !slices.Equal(got, []int{maxBatch, maxBatch / 2, minFetchBatch, minFetchBatch, 1}) {
			t.Errorf("sent together: %d", got)
		}
	})
}

func TestFetchesDoNotOutliveTheirCombiner(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		var c fetchQueue
		sent := sizes(&c)
		waiting := enterMany(t, &c, "a")
		if got := sent(); got != nil {
			t.Errorf("sent: %d", got)
		}
		if <-waiting[0].done; !errors.Is(waiting[0].Err, errs.ErrClosed) {
			t.Errorf("the one that waited: %v", waiting[0].Err)
		}
		if c.enter("late", false) != nil {
			t.Error("who comes after the end waits for others")
		}
	})
}
