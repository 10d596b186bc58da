package promserver

import (
	"math"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/storage"
)

// A recording has what was scraped, series by series, for Prometheus's engine to query. Prometheus's own database would bring the clients of three
// clouds along.
type recording map[string]*promql.Series

func (r recording) add(series labels.Labels, milliseconds int64, sample float64) {
	name := series.String()
	if r[name] == nil {
		r[name] = &promql.Series{Metric: series}
	}
	r[name].Floats = append(r[name].Floats, promql.FPoint{T: milliseconds, F: sample})
}

// end marks the series of a target as ended that its last scrape no longer had.
func (r recording) end(target labels.Labels, milliseconds int64) {
	for _, series := range r {
		last := series.Floats[len(series.Floats)-1]
		if last.T < milliseconds && !value.IsStaleNaN(last.F) && contains(series.Metric, target) {
			series.Floats = append(series.Floats, promql.FPoint{T: milliseconds, F: math.Float64frombits(value.StaleNaN)})
		}
	}
}

func contains(series, target labels.Labels) bool {
	all := true
	target.Range(func(l labels.Label) { all = all && series.Get(l.Name) == l.Value })
	return all
}

// Querier makes the recording a storage.Queryable.
func (r recording) Querier(int64, int64) (storage.Querier, error) {
	return &storage.MockQuerier{SelectMockFunction: r.find}, nil
}

func (r recording) find(_ bool, _ *storage.SelectHints, matchers ...*labels.Matcher) storage.SeriesSet {
	found := &seriesList{SeriesSet: storage.EmptySeriesSet()}
	for _, series := range r {
		if matches(series.Metric, matchers) {
			found.rest = append(found.rest, series)
		}
	}
	return found
}

func matches(series labels.Labels, matchers []*labels.Matcher) bool {
	for _, matcher := range matchers {
		if !matcher.Matches(series.Get(matcher.Name)) {
			return false
		}
	}
	return true
}

// A seriesList hands out its series one by one.
type seriesList struct {
	storage.SeriesSet // has no errors and no warnings
	at                *promql.Series
	rest              []*promql.Series
}

func (l *seriesList) Next() bool {
	if len(l.rest) == 0 {
		return false
	}
	l.at, l.rest = l.rest[0], l.rest[1:]
	return true
}

func (l *seriesList) At() storage.Series { return promql.NewStorageSeries(*l.at) }
