//go:build full

package incidents

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/rulefmt"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/test/observability/promserver"
)

const (
	scrapeInterval = time.Minute // the default of Prometheus; in the rules' time, as all that follows

	// calm is how long a fleet works before its incident. Nothing may be alerted then.
	calm = 2 * scrapeInterval

	// grace is how much longer than the rule itself waits an alert may take. A new series needs two scrapes for a rate.
	grace = 2*scrapeInterval + scrapeInterval/2
)

// A verdict is what somebody on call would say of an incident.
type verdict struct {
	first  promserver.Alert
	after  time.Duration // from the beginning of the incident to the first alert; negative if it came before
	others []string      // further alerts, but for one of the same name for each other node
	seen   string        // where the text of the first alert sends its reader
	astray string        // why the text of the first alert does not lead to the cause; empty if it does
}

// fault says what is wrong with the alerts of an incident, or nothing.
func (v verdict) fault() string {
	switch {
	case v.first.Name == "":
		return "there is no alert"
	case v.after < 0:
		return "the alert came before the incident"
	case v.after > v.first.For+grace:
		return "the alert is late"
	case len(v.others) > 0:
		return "one cause has given more alerts: " + strings.Join(v.others, ", ")
	}
	return v.astray
}

// A watch is a Prometheus that looks at one fleet.
type watch struct {
	server *promserver.Server
	rules  []rulefmt.Rule
	fleet  *fleet
	speed  time.Duration // how many seconds of the rules' time pass in one
	began  time.Time     // when the speed was set
	base   time.Time     // the rules' time then, which is that of a scrape
}

func (w *watch) now() time.Time { return w.base.Add(time.Since(w.began) * w.speed) }

// lastScrape rounds down, as Prometheus does: a late scrape counts as one in time.
func (w *watch) lastScrape() time.Time {
	return w.base.Add(w.now().Sub(w.base).Truncate(scrapeInterval))
}

// slowDown continues in real time from the last scrape.
func (w *watch) slowDown() { w.base, w.began, w.speed = w.lastScrape(), time.Now(), 1 }

// next waits for the next scrape, and returns the alerts that begin to fire.
func (w *watch) next(ctx context.Context) ([]promserver.Alert, error) {
	interval := scrapeInterval / w.speed
	pause(ctx, interval-time.Since(w.began)%interval)
	at := w.lastScrape()
	for _, n := range w.fleet.nodes {
		if err := w.server.Scrape(ctx, n.metrics, n.target(), at); err != nil {
			return nil, err
		}
	}
	return w.server.Evaluate(ctx, w.rules, at)
}

func (n *node) target() labels.Labels { return labels.FromStrings("job", "shop", "instance", n.name) }

// open starts a fleet, and a Prometheus that looks at it. The caller closes both.
func open(ctx context.Context, of incident, rules []rulefmt.Rule, speed int) (*watch, error) {
	f, err := openFleet(ctx, of)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", of.name, err)
	}
	now := time.Now()
	return &watch{server: promserver.New(), rules: rules, fleet: f, speed: time.Duration(speed), began: now, base: now}, nil
}

func (w *watch) close() error { return errors.Join(w.server.Close(), w.fleet.close()) }

// try makes an incident happen, and judges what is alerted until ctx ends. The aftermath is how long it goes on after its first alert, to
// see whether one cause gives more than one.
func (of incident) try(ctx context.Context, rules []rulefmt.Rule, speed int, aftermath time.Duration) (v verdict, err error) {
	w, err := open(context.WithoutCancel(ctx), of, rules, speed)
	if err != nil {
		return v, err
	}
	defer func() { err = errors.Join(err, w.close()) }()

	told := make(map[string]bool) // who has had the first alert
	var happened time.Time
	happening, stop := context.WithCancel(ctx)
	failure := make(chan error, 1)
	defer func() {
		stop()
		if !happened.IsZero() {
			err = errors.Join(err, <-failure)
		}
	}()
	for ctx.Err() == nil && (v.first.Name == "" || w.now().Before(happened.Add(v.after+aftermath))) {
		fired, err := w.next(ctx)
		if err != nil {
			if ctx.Err() != nil {
				break
			}
			return v, err
		}
		now := w.now()
		for _, alert := range fired {
			if v.first.Name == "" {
				v.first, v.after = alert, now.Sub(happened)
				if happened.IsZero() {
					v.after = -1
					return v, nil
				}
				if of.look == nil {
					v.seen = w.fleet.told()
				} else {
					v.seen = of.look(ctx, w.fleet)
				}
				v.astray = of.astray(alert.Text, v.seen)
			}
			if alert.Name != v.first.Name || told[alert.Instance] {
				v.others = append(v.others, alert.Name+" "+alert.Instance)
			}
			told[alert.Instance] = true
		}
		if happened.IsZero() && now.Sub(w.base) > calm {
			if of.inSeconds {
				w.slowDown()
			}
			for _, n := range w.fleet.nodes {
				n.log.forget()
			}
			happened = w.now()
			go func() { failure <- of.begin(happening, w.fleet) }()
		}
	}
	return v, nil
}

// quotedLine is a line of a node's log, as an alert quotes it.
var quotedLine = regexp.MustCompile(`"((?:nearcache|tracking): [^"]+)"`)

// astray follows the text of an alert, and says why it does not lead to the cause, if it does not. It does if it names the cause, and sends its reader to
// where the cause is seen: to a line that a node has written since the incident began or, if the library has none, to what look finds.
func (of incident) astray(text, seen string) string {
	if !strings.Contains(text, of.cause) {
		return fmt.Sprintf("the text does not say %q", of.cause)
	}
	if !strings.Contains(seen, of.cause) {
		return fmt.Sprintf("where the text sends its reader, nothing says %q", of.cause)
	}
	if of.look != nil {
		return ""
	}
	for _, quoted := range quotedLine.FindAllStringSubmatch(text, -1) {
		if strings.Contains(seen, quoted[1]) {
			return ""
		}
	}
	return "no node has written a line that the text quotes"
}

// normal watches normal traffic for a while of the rules' time, with a rolling deployment in the middle, and returns what was alerted.
// A busy machine makes it take longer, and costs no scrape. timeout is the nodes' RemoteTimeout.
func normal(ctx context.Context, rules []rulefmt.Rule, speed int, while, timeout time.Duration) (alerts []promserver.Alert, err error) {
	of := incident{name: "normal traffic", shadow: nearcache.Shadow{SampleRate: 0.2}, timeout: timeout}
	w, err := open(context.WithoutCancel(ctx), of, rules, speed)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, w.close()) }()
	old := len(w.fleet.nodes)
	for watched := scrapeInterval; watched <= while; watched += scrapeInterval {
		fired, err := w.next(ctx)
		if err != nil {
			return alerts, err
		}
		alerts = append(alerts, fired...)
		if old > 0 && watched >= while/2 {
			old--
			if err := w.fleet.deploy(context.WithoutCancel(ctx), of); err != nil {
				return alerts, err
			}
			gone := w.fleet.nodes[0]
			w.fleet.nodes = w.fleet.nodes[1:]
			gone.close()
			w.server.Forget(gone.target(), w.now())
		}
	}
	return alerts, nil
}
