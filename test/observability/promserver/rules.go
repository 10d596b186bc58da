package promserver

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/url"
	"os"
	"strings"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/rulefmt"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/template"
)

// ReadRules reads the alert rules of a file, and fails as Prometheus does if one is wrong.
func ReadRules(path string) ([]rulefmt.Rule, error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	groups, errs := rulefmt.Parse(text, false, model.UTF8Validation, parser.NewParser(parser.Options{}), slog.New(slog.DiscardHandler))
	if len(errs) > 0 {
		return nil, fmt.Errorf("%s: %w", path, errors.Join(errs...))
	}
	var rules []rulefmt.Rule
	for _, group := range groups.Groups {
		rules = append(rules, group.Rules...)
	}
	return rules, nil
}

// An Alert is what somebody on call is told.
type Alert struct {
	Name     string
	Instance string        // the exporter that it is about; empty if it is about several
	For      time.Duration // how long the rule waits
	Text     string        // all annotations, as they are sent
}

// Evaluate evaluates rules, and returns the alerts that begin to fire.
func (s *Server) Evaluate(ctx context.Context, rules []rulefmt.Rule, at time.Time) ([]Alert, error) {
	var fired []Alert
	holds := make(map[string]time.Time)
	for _, rule := range rules {
		found, err := s.Query(ctx, rule.Expr, at)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", rule.Alert, err)
		}
		for _, sample := range found {
			id := rule.Alert + sample.Metric.String()
			since, known := s.active[id]
			if !known {
				since = at
			}
			holds[id] = since
			if at.Sub(since) < time.Duration(rule.For) {
				continue
			}
			holds[id] = time.Time{} // so that it is told once
			if known && since.IsZero() {
				continue
			}
			text, err := s.text(ctx, rule, sample, at)
			if err != nil {
				return nil, fmt.Errorf("%s: %w", rule.Alert, err)
			}
			fired = append(fired, Alert{Name: rule.Alert, Instance: sample.Metric.Get("instance"), For: time.Duration(rule.For), Text: text})
		}
	}
	s.active = holds
	return fired, nil
}

// text fills in the annotations of a rule, as Prometheus does.
func (s *Server) text(ctx context.Context, rule rulefmt.Rule, sample promql.Sample, at time.Time) (string, error) {
	const variables = "{{$labels := .Labels}}{{$value := .Value}}"
	data := template.AlertTemplateData(sample.Metric.Map(), nil, "", sample)
	var lines []string
	for _, name := range []string{"summary", "description", "action"} {
		text, err := template.NewTemplateExpander(ctx, variables+rule.Annotations[name], rule.Alert, data, model.TimeFromUnixNano(at.UnixNano()),
			s.Query, new(url.URL), nil).Expand()
		if err != nil {
			return "", err
		}
		lines = append(lines, strings.Join(strings.Fields(text), " "))
	}
	return strings.Join(lines, "\n"), nil
}
