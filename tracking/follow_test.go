package tracking

import (
	"slices"
	"strings"
	"testing"

	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

// A link that is live after Follow has the new prefixes, and nothing under them is missed from then on.
func TestFollow(t *testing.T) {
	s, r := redistest.Start(t, redistest.Config{}), newRecorder(t)
	tracker := open(t, options(s, r, "busy:", "calm:"))
	write := func(from int) {
		t.Helper()
		s.Do(t, "SET", "busy:k", "v")
		s.Do(t, "SET", "calm:k", "v")
		r.awaitKey("calm:k", from)
	}
	write(0)
	if !slices.Contains(r.keys(0), "busy:k") {
		t.Error("the first link does not follow the first prefix")
	}

	for _, step := range []struct {
		prefixes []string
		told     bool // of what is under busy:
	}{{[]string{"calm:"}, false}, {[]string{"busy:", "calm:"}, true}} {
		before := len(r.all())
		check(t, tracker.Follow(step.prefixes))
		if r.count("lost") == 0 {
			t.Error("the handler has not been told of the loss when Follow returns")
		}
		live, _ := r.awaitMethod("live", before)
		write(live)
		if got := slices.Contains(r.keys(live), "busy:k"); got != step.told {
			t.Errorf("following %q: told of busy:k is %v", step.prefixes, got)
		}
	}

	lost := r.count("lost")
	check(t, tracker.Follow([]string{"busy:", "calm:"}))
	if r.count("lost") != lost {
		t.Error("the same prefixes end the link")
	}
	if err := tracker.Follow([]string{"calm:", "calm:x"}); err == nil || !strings.Contains(err.Error(), "begins with") {
		t.Errorf("prefixes that overlap: %v", err)
	}
	if err := tracker.Follow(nil); err == nil {
		t.Error("no prefixes are accepted")
	}
	all := options(s, newRecorder(t))
	all.Prefixes, all.All = nil, true
	if err := open(t, all).Follow([]string{"calm:"}); err == nil {
		t.Error("a tracker of all keys follows prefixes")
	}
}

func TestOffer(t *testing.T) {
	s, r := redistest.Start(t, redistest.Config{}), newRecorder(t)
	tracker := open(t, options(s, r, "user:admin:"))
	for _, step := range []struct {
		prefixes []string
		lost     int // connections, in all
	}{
		{[]string{"user:admin:", "order:"}, 0},
		{[]string{"order:", "user:"}, 1}, // Redis cannot remove a prefix
	} {
		tracker.Offer(step.prefixes)
		check(t, tracker.Follow(step.prefixes))
		if lost := r.count("lost"); lost != step.lost {
			t.Fatalf("%q: %d lost connections", step.prefixes, lost)
		}
		if step.lost > 0 {
			r.awaitMethod("live", 1)
		}
		from := len(r.all())
		for _, prefix := range step.prefixes {
			s.Do(t, "SET", prefix+"k", "v")
			r.awaitKey(prefix+"k", from)
		}
	}

	from := len(r.all())
	tracker.FollowAll()
	live, _ := r.awaitMethod("live", from)
	s.Do(t, "SET", "other", "v")
	r.awaitKey("other", live)
}
