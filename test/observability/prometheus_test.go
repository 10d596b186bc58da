package observability

import (
	"io"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/promql/parser"

	"github.com/go-nearcache/nearcache/test/observability/promserver"
)

// prometheusServer is a Prometheus with a virtual clock. Each scrape advances that clock by scrapeInterval.
type prometheusServer struct {
	t       *testing.T
	scraped *promserver.Server
	handler http.Handler
	now     time.Time
}

const (
	scrapeInterval  = 5 * time.Second // of prometheus.yaml
	defaultInterval = time.Minute     // of Prometheus
)

func newPrometheus(t *testing.T, handler http.Handler) *prometheusServer {
	t.Helper()
	server := promserver.New()
	t.Cleanup(func() { check(t, server.Close()) })
	return &prometheusServer{t: t, scraped: server, handler: handler, now: time.Now()}
}

// scrape advances the clock, and stores the exporter's current samples.
func (p *prometheusServer) scrape() {
	p.t.Helper()
	p.now = p.now.Add(scrapeInterval)
	check(p.t, p.scraped.Scrape(p.t.Context(), p.handler, labels.FromStrings("job", "nearcache", "instance", "localhost:9464"), p.now))
}

// scrapeFor stores the exporter's current samples repeatedly, for a period of virtual time. It asks the exporter only
// once, so the real duration of the scrapes has no effect.
func (p *prometheusServer) scrapeFor(while time.Duration) {
	p.t.Helper()
	exporter, said := p.handler, httptest.NewRecorder()
	defer func() { p.handler = exporter }()
	p.handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if said.Body.Len() == 0 {
			exporter.ServeHTTP(said, r)
		}
		w.Header().Set("Content-Type", said.Header().Get("Content-Type"))
		_, _ = w.Write(said.Body.Bytes())
	})
	for range int(while / scrapeInterval) {
		p.scrape()
	}
}

// query evaluates an expression now.
func (p *prometheusServer) query(expression string) promql.Vector {
	p.t.Helper()
	found, err := p.scraped.Query(p.t.Context(), expression, p.now)
	check(p.t, err)
	return found
}

// selectors returns the series selectors of an expression.
func selectors(t *testing.T, expression string) []*parser.VectorSelector {
	t.Helper()
	parsed, err := parser.NewParser(parser.Options{}).ParseExpr(expression)
	if err != nil {
		t.Fatalf("%v in %s", err, expression)
	}
	var found []*parser.VectorSelector
	parser.Inspect(parsed, func(node parser.Node, _ []parser.Node) error {
		if selector, ok := node.(*parser.VectorSelector); ok {
			found = append(found, selector)
		}
		return nil
	})
	return found
}

// exists fails the test unless the exporter has each metric, label and label value that the expression names.
func (p *prometheusServer) exists(expression string) {
	p.t.Helper()
	known := make(map[string]bool)
	for _, selector := range selectors(p.t, expression) {
		series := p.query(selector.Name)
		if len(series) == 0 {
			p.t.Errorf("the exporter has no %s, which is asked for in %s", selector.Name, expression)
		}
		for _, s := range series {
			s.Metric.Range(func(l labels.Label) { known[l.Name] = true })
		}
		for _, matcher := range selector.LabelMatchers {
			if matcher.Name == model.MetricNameLabel {
				continue
			}
			if !known[matcher.Name] {
				p.t.Errorf("%s has no label %s, by which it is selected in %s", selector.Name, matcher.Name, expression)
			}
			values := matcher.SetMatches() // set only for a regular expression that lists values
			if matcher.Type == labels.MatchEqual {
				values = []string{matcher.Value}
			}
			for _, value := range values {
				if value != "" && len(p.query(selector.Name+`{`+matcher.Name+`="`+value+`"}`)) == 0 {
					p.t.Errorf("%s has no series whose %s is %q, as asked for in %s", selector.Name, matcher.Name, value, expression)
				}
			}
		}
	}
	parsed, err := parser.NewParser(parser.Options{}).ParseExpr(expression)
	check(p.t, err)
	parser.Inspect(parsed, func(node parser.Node, _ []parser.Node) error {
		if aggregate, ok := node.(*parser.AggregateExpr); ok {
			for _, label := range aggregate.Grouping {
				if !known[label] {
					p.t.Errorf("no series has the label %s, by which is grouped in %s", label, expression)
				}
			}
		}
		return nil
	})
}

// synthetic is an exporter of made-up series. Each series grows by its first amount per scrapeInterval for 75 minutes,
// and then by its second amount. It expects one scrape per defaultInterval.
type synthetic map[string][2]float64

func (s synthetic) handler() http.Handler {
	scrapes := 0
	values := make(map[string]float64)
	return http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		scrapes++
		phase := 0
		if scrapes > int(75*time.Minute/defaultInterval) {
			phase = 1
		}
		w.Header().Set("Content-Type", "text/plain; version=0.0.4")
		for name, steps := range s {
			values[name] += steps[phase] * float64(defaultInterval/scrapeInterval)
			_, _ = io.WriteString(w, name+" "+model.SampleValue(values[name]).String()+"\n")
		}
	})
}
