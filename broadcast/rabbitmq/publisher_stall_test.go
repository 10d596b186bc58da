package rabbitmq

import (
	"net"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache/internal/testenv/virtualtime"
)

func TestOnlyAStalledLinkIsDropped(t *testing.T) {
	const short, topic = stallTimeout - time.Millisecond, "topic"
	answered := func(l *link, exchange string, after time.Duration) {
		l.silence.ask(exchange)
		time.Sleep(after)
		l.silence.answer(exchange)
	}
	waits := func(l *link, d time.Duration) {
		l.silence.ask(topic)
		time.Sleep(d)
	}
	for name, c := range map[string]struct {
		stalls     int32
		before     func(*link)
		nextStalls int32 // 0 unless the link is dropped
	}{
		"no answer":   {0, func(l *link) { waits(l, stallTimeout) }, 1},
		"a late one":  {0, func(l *link) { waits(l, short) }, 0},
		"idle":        {0, func(l *link) { answered(l, topic, 0); time.Sleep(time.Hour) }, 0},
		"idle before": {0, func(l *link) { time.Sleep(time.Hour); waits(l, 0) }, 0},
		"a backlog that moves": {0, func(l *link) {
			l.silence.ask(topic)
			answered(l, topic, short)
			time.Sleep(short)
		}, 0},
		"an alarm": {0, func(l *link) {
			l.blocked.Store(new("low on memory"))
			waits(l, time.Hour)
		}, 0},
		"the last link was as slow": {1, func(l *link) { waits(l, stallTimeout+short) }, 0},
		"slower than the last link": {1, func(l *link) { waits(l, 2*stallTimeout) }, 2},
		"after a fence or another topic": {1, func(l *link) {
			answered(l, "other", 0)
			waits(l, stallTimeout+short)
		}, 0},
		"every answer is slow": {1, func(l *link) {
			answered(l, topic, stallTimeout+short)
			waits(l, stallTimeout+short)
		}, 0},
		"a new stall after a recovery": {2, func(l *link) {
			answered(l, topic, 0)
			waits(l, stallTimeout)
		}, 1},
	} {
		t.Run(name, func(t *testing.T) {
			virtualtime.Test(t, func(t *testing.T) {
				socket, _ := net.Pipe()
				l := &link{publisher: new(publisher), conn: &connection{socket: socket}, silence: newSilence(c.stalls)}
				c.before(l)
				l.dropIfStalled()
				dropped, stalls := l.conn.dead.Load(), l.publisher.stalls.Load()
				if dropped != (c.nextStalls > 0) || stalls != c.nextStalls {
					t.Errorf("dropped: %t, with %d stalls for the next link", dropped, stalls)
				}
			})
		})
	}
}
