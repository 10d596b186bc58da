package broadcast

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/go-nearcache/nearcache/internal/testenv/virtualtime"
)

// A step is "reason:origin" for a gap of the bus, "down", "up", "pop", or the origin of a message.
func TestGapMergesIntoAWaitingGap(t *testing.T) {
	for name, c := range map[string]struct {
		steps, want string
		replays     bool
	}{
		"several publishers":        {steps: "seq_hole:a a seq_hole:b b seq_hole:c c", want: "seq_hole: a b c seq_hole:"},
		"one publisher":             {steps: "seq_hole:a b seq_hole:a", want: "seq_hole:a b seq_hole:"},
		"two reasons":               {steps: "seq_hole:a new_origin:b seq_hole:c new_origin:d", want: "seq_hole: new_origin:"},
		"restarts":                  {steps: "epoch_changed:a a epoch_changed:b", want: "epoch_changed: a epoch_changed:"},
		"lost origins":              {steps: "origin_lost:a origin_lost:b", want: "origin_lost:"},
		"lost origins, with replay": {steps: "origin_lost:a origin_lost:b", want: "origin_lost:a origin_lost:b", replays: true},
		"own message before":        {steps: "b b seq_hole:a pop seq_hole:b", want: "b seq_hole:"},
		"own message between":       {steps: "seq_hole:a b seq_hole:b seq_hole:c", want: "seq_hole:a b seq_hole:"},
		"unknown publisher":         {steps: "seq_hole:a b seq_hole:", want: "seq_hole:a b seq_hole:"},
		"outage between":            {steps: "seq_hole:a down up seq_hole:b", want: "seq_hole:a reconnect: resumed: seq_hole:b"},
		"outage after a merge":      {steps: "seq_hole:a a seq_hole:b down", want: "seq_hole: a seq_hole: reconnect:"},
		"into a trailing gap":       {steps: "seq_hole:a a seq_hole:b pop seq_hole:c c", want: "a seq_hole: c"},
		"reload has begun":          {steps: "seq_hole:a a pop seq_hole:b", want: "a seq_hole:b"},
	} {
		t.Run(name, func(t *testing.T) {
			q := newHandlerQueue(100, 1<<20)
			q.replays = c.replays
			for step := range strings.FieldsSeq(c.steps) {
				switch reason, origin, isGap := strings.Cut(step, ":"); {
				case isGap:
					q.pushGap(Gap{Reason: Reason(slices.Index(reasonNames[:], reason)), Origin: origin})
				case step == "down":
					q.pushState(Gap{Reason: Reconnect, Open: true})
				case step == "up":
					q.pushState(Gap{Reason: Resumed})
				case step == "pop":
					q.pop()
				default:
					q.pushMessage(Message{Origin: step})
				}
			}
			var got []string
			for i, ok := tryPop(q); ok; i, ok = tryPop(q) {
				if i.gap.Reason == 0 {
					got = append(got, i.message.Origin)
				} else {
					got = append(got, i.gap.Reason.String()+":"+i.gap.Origin)
				}
			}
			if !slices.Equal(got, strings.Fields(c.want)) {
				t.Errorf("got %v, want %s", got, c.want)
			}
		})
	}
}

func TestGapAfterCloseIsIgnored(t *testing.T) {
	q := newHandlerQueue(1, 1)
	q.pushGap(Gap{Reason: SeqHole, Origin: "a"})
	q.close()
	q.pushGap(Gap{Reason: SeqHole, Origin: "b"})
	if got := contents(q); len(got) > 0 {
		t.Errorf("a closed queue holds %v", got)
	}
}

// A handler copies each publisher's latest number from its messages, and reloads it after a gap that covers the
// publisher. At a fence's mark, the copy must be as recent as the fence. The slow handlers exceed maxGaps.
func TestMergedGapsKeepACopyCurrent(t *testing.T) {
	const publishers = 6
	type fence struct {
		position uint64
		latest   [publishers]uint64
	}
	for seed := range uint64(100) {
		random := rand.New(rand.NewPCG(seed, 0))
		q := newHandlerQueue(1000, 1<<20)
		var latest, copied [publishers]uint64
		var fences []fence
		handle := func() {
			next, _ := tryPop(q)
			for p := range publishers {
				origin := strconv.Itoa(p)
				if next.message.Origin == origin {
					copied[p] = next.message.Seq
				} else if gap := next.gap; gap.Reason != 0 && gap.MustFlush() && (gap.Origin == "" || gap.Origin == origin) {
					copied[p] = latest[p]
				}
			}
		}
		check := func() {
			for ; len(fences) > 0 && fences[0].position <= q.popped; fences = fences[1:] {
				for p, want := range fences[0].latest {
					if copied[p] < want {
						t.Fatalf("seed %d: after a fence, the copy of publisher %d is %d, want %d", seed, p, copied[p], want)
					}
				}
			}
		}
		for range 600 {
			p := random.IntN(publishers)
			switch step := random.IntN(21 + int(seed%25)); {
			case step < 8:
				latest[p]++
				q.pushMessage(Message{Origin: strconv.Itoa(p), Seq: latest[p]})
			case step < 17:
				latest[p]++
				q.pushGap(Gap{Reason: []Reason{SeqHole, NewOrigin, OriginLost}[step%3], Origin: strconv.Itoa(p)})
			case step >= 20:
				handle()
			case q.down:
				q.pushState(Gap{Reason: Resumed})
			case step == 17:
				q.pushState(Gap{Reason: Reconnect, Open: true})
			default:
				fences = append(fences, fence{q.end(), latest})
			}
			check()
		}
		for q.count > 0 {
			handle()
			check()
		}
		if len(q.targets)+len(q.newest) > 0 {
			t.Fatalf("seed %d: an empty queue remembers %v and %v", seed, q.targets, q.newest)
		}
		if len(fences) > 0 {
			t.Fatalf("seed %d: the handler is idle, and %d fences still wait", seed, len(fences))
		}
	}
}

// All publishers change one item, as with a login and a logout. A handler stores each message's version of the item,
// and reloads it after a gap. Once a fence has returned, the copy must never be older than that fence.
func TestOlderMessageDoesNotOutlastAMergedGap(t *testing.T) {
	type fence struct {
		handled <-chan struct{}
		latest  uint64
	}
	for seed := range uint64(100) {
		virtualtime.Test(t, func(t *testing.T) {
			random := rand.New(rand.NewPCG(seed, 0))
			q := newHandlerQueue(1000, 1<<20)
			var latest, copied uint64
			var fences []fence
			items, finished := make(chan item), make(chan struct{})
			go func() {
				for next, ok := q.pop(); ok; next, ok = q.pop() {
					items <- next
				}
				close(finished)
			}()
			handle := func() bool {
				synctest.Wait()
				select {
				case next := <-items:
					if next.gap.Reason == 0 {
						copied = next.message.Seq
					} else if next.gap.MustFlush() {
						copied = latest
					}
				default:
					return false
				}
				synctest.Wait()
				fences = slices.DeleteFunc(fences, func(f fence) bool {
					select {
					case <-f.handled:
						if copied < f.latest {
							t.Errorf("seed %d: after a fence, the copy is %d, want %d", seed, copied, f.latest)
						}
						return true
					default:
						return false
					}
				})
				return true
			}
			for range 200 {
				origin := strconv.Itoa(random.IntN(6))
				switch step := random.IntN(21 + int(seed%25)); {
				case step < 8:
					latest++
					q.pushMessage(Message{Origin: origin, Seq: latest})
				case step < 17:
					latest++
					q.pushGap(Gap{Reason: []Reason{SeqHole, NewOrigin, OriginLost}[step%3], Origin: origin})
				case step >= 20:
					handle()
				case q.down:
					q.pushState(Gap{Reason: Resumed})
				case step == 17:
					q.pushState(Gap{Reason: Reconnect, Open: true})
				default:
					if handled, _ := q.mark(); handled != nil {
						fences = append(fences, fence{handled, latest})
					}
				}
				synctest.Wait()
			}
			for handle() {
			}
			if len(fences) > 0 || !q.down && copied != latest {
				t.Errorf("seed %d: %d fences still wait, and the copy is %d of %d", seed, len(fences), copied, latest)
			}
			q.close()
			<-finished
		})
	}
}

func BenchmarkMergeGap(b *testing.B) {
	for _, messages := range []int{10, 100_000} {
		b.Run(fmt.Sprint("messages=", messages), func(b *testing.B) {
			q := newHandlerQueue(messages, 1<<20)
			q.pushGap(Gap{Reason: SeqHole, Origin: "a"})
			for range messages {
				q.pushMessage(Message{Origin: "a"})
			}
			b.ReportAllocs()
			for b.Loop() {
				q.pushGap(Gap{Reason: SeqHole, Origin: "b"})
			}
		})
	}
}
