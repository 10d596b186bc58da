package simulation

import (
	"testing"
	"time"
)

func instant(at time.Duration) span { return span{moment{at: at}, moment{at: at}} }

func TestOnlyAFlushExcusesTheOldRowOfALoaderThatAsks(t *testing.T) {
	const committed, read = time.Minute, time.Minute + 50*ms
	for name, test := range map[string]struct {
		event   event
		excused bool
	}{
		"a flush within the lag":   {event{span: instant(committed + ms), do: flushRedis}, true},
		"a flush after the query":  {event{span: instant(read + ms), do: flushRedis}, false},
		"a flush long before":      {event{span: instant(time.Second), do: flushRedis}, false},
		"an outage within the lag": {event{span: instant(committed + ms), do: cut}, false},
	} {
		h := &history{settings: settingsOf([]string{"SourceLag with NeedsPrimary"}), events: []*event{&test.event}}
		if got := h.excusesOldRow(committed, read); got != test.excused {
			t.Errorf("%s: excused is %v", name, got)
		}
	}
}

func TestOnlyANewTagExcusesAReload(t *testing.T) {
	for name, test := range map[string]struct {
		options []string
		tagAge  time.Duration
		excused bool
	}{
		"a new tag":                {[]string{"SourceLag", "Tagged"}, 50 * ms, true},
		"a tag older than the lag": {[]string{"SourceLag", "Tagged"}, 200 * ms, false},
		"no tag":                   {[]string{"SourceLag"}, 50 * ms, false},
		"no SourceLag":             {[]string{"Tagged"}, 50 * ms, false},
	} {
		first, second := &load{span: instant(time.Minute)}, &load{span: instant(time.Minute + test.tagAge)}
		h := &history{settings: settingsOf(test.options), items: map[item]*timeline{
			{}: {writes: []*write{nil}, loads: []*load{first, second}},
		}}
		if got := h.mayBeWithinLag(second, item{}); got != test.excused {
			t.Errorf("%s: excused is %v", name, got)
		}
	}
}
