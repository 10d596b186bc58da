package rabbitmq

import (
	"net"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache/internal/testenv/virtualtime"
)

func TestOnlyAStalledLinkIsDropped(t *testing.T) {
	const short = stallTimeout - time.Millisecond
	for name, c := range map[string]struct {
		before  func(*link)
		dropped bool
	}{
		"no answer":   {func(l *link) { l.silence.ask(); time.Sleep(stallTimeout) }, true},
		"a late one":  {func(l *link) { l.silence.ask(); time.Sleep(short) }, false},
		"idle":        {func(l *link) { l.silence.ask(); l.silence.answer(); time.Sleep(time.Hour) }, false},
		"idle before": {func(l *link) { time.Sleep(time.Hour); l.silence.ask() }, false},
		"a backlog that moves": {func(l *link) {
			l.silence.ask()
			l.silence.ask()
			time.Sleep(short)
			l.silence.answer()
			time.Sleep(short)
		}, false},
		"an alarm": {func(l *link) {
			l.silence.ask()
			l.blocked.Store(new("low on memory"))
			time.Sleep(time.Hour)
		}, false},
		"the last link was as slow": {func(l *link) {
			l.publisher.stalls.Store(1)
			l.silence.ask()
			time.Sleep(stallTimeout + short)
		}, false},
	} {
		t.Run(name, func(t *testing.T) {
			virtualtime.Test(t, func(t *testing.T) {
				socket, _ := net.Pipe()
				l := &link{publisher: new(publisher), conn: &connection{socket: socket}}
				c.before(l)
				l.dropIfStalled()
				if dropped := l.conn.dead.Load(); dropped != c.dropped {
					t.Errorf("dropped: %t", dropped)
				}
			})
		})
	}
}
