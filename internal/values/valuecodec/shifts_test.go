package valuecodec

import (
	"encoding/json"
	"reflect"
	"testing"
	"time"
)

var beijing = time.FixedZone("CST", 8*3600)

func parseJSON(layout string, data []byte, zone *time.Location) (time.Time, error) {
	return time.ParseInLocation(`"`+layout+`"`, string(data), zone)
}

// A zoneless is written without its offset, and read as UTC.
type zoneless time.Time

func (z zoneless) MarshalJSON() ([]byte, error) {
	return json.Marshal(time.Time(z).Format(time.DateTime))
}

func (z *zoneless) UnmarshalJSON(data []byte) error {
	t, err := parseJSON(time.DateTime, data, time.UTC)
	*z = zoneless(t)
	return err
}

// A beijingTime is written without its offset, and read in one zone.
type beijingTime struct{ at time.Time }

func (b beijingTime) MarshalText() ([]byte, error) { return []byte(b.at.Format(time.DateTime)), nil }

func (b *beijingTime) UnmarshalText(text []byte) (err error) {
	b.at, err = time.ParseInLocation(time.DateTime, string(text), beijing)
	return err
}

// A meeting's own methods drop the offset of a plain time.
type meeting struct{ Begins time.Time }

func (m meeting) MarshalJSON() ([]byte, error)     { return zoneless(m.Begins).MarshalJSON() }
func (m *meeting) UnmarshalJSON(data []byte) error { return (*zoneless)(&m.Begins).UnmarshalJSON(data) }

type birthday struct{ time.Time }

func (b birthday) MarshalJSON() ([]byte, error) { return json.Marshal(b.Format(time.DateOnly)) }

func (b *birthday) UnmarshalJSON(data []byte) (err error) {
	b.Time, err = parseJSON(time.DateOnly, data, time.UTC)
	return err
}

type timeOfDay time.Time

func (d timeOfDay) MarshalJSON() ([]byte, error) {
	return json.Marshal(time.Time(d).Format(time.TimeOnly))
}

func (d *timeOfDay) UnmarshalJSON(data []byte) error {
	t, err := parseJSON(time.TimeOnly, data, time.UTC)
	*d = timeOfDay(t)
	return err
}

func TestTimeThatMethodsShiftIsALoss(t *testing.T) {
	t.Parallel()
	const words = "comes back as another instant"
	noon, midnight := time.Date(2024, 5, 1, 12, 0, 0, 0, beijing), time.Date(2024, 5, 1, 0, 0, 0, 0, beijing)
	wantLoss(t, struct{ At zoneless }{zoneless(noon)}, ".At "+words)
	wantLoss(t, []*zoneless{nil, new(zoneless(midnight))}, "[] "+words)
	wantLoss(t, map[string]beijingTime{"secret": {noon.UTC()}}, "[…] "+words)
	wantLoss(t, struct{ Unset beijingTime }{}, ".Unset "+words)
	wantLoss(t, maybe[zoneless]{true, zoneless(noon)}, words)
	wantLoss(t, maybe[[]beijingTime]{true, []beijingTime{{noon.UTC()}}}, words)
	wantLoss(t, meeting{noon}, ".Begins "+words)
	type embedding struct{ beijingTime }
	wantLoss(t, map[int]embedding{1: {}}, words)
}

func TestTimeThatKeepsItsMeaningIsCached(t *testing.T) {
	t.Parallel()
	now := time.Date(2024, 5, 1, 12, 0, 30, 999999999, beijing)
	wantKept(t, []zoneless{zoneless(now.UTC()), {}})
	wantKept(t, beijingTime{now})
	wantKept(t, meeting{now.UTC()})
	wantKept(t, []nullTime{{now, true}, {now, false}, {}})
	wantKept(t, maybe[time.Time]{true, now})
	wantKept(t, []birthday{{now}, {time.Date(1990, 5, 1, 0, 0, 0, 0, beijing)}, {}})
	wantKept(t, timeOfDay(now))
	wantKept(t, map[string]any{"text": zoneless(now)})
}

// Such scalars are common, so a write must not decode them.
func TestSafeScalarsNeedNoDecoding(t *testing.T) {
	t.Parallel()
	for scalar, offset := range map[reflect.Type]int{
		reflect.TypeFor[nullTime]():         -5 * 60,
		reflect.TypeFor[maybe[time.Time]](): 5*60 + 45,
		reflect.TypeFor[zoneless]():         0,
		reflect.TypeFor[beijingTime]():      8 * 60,
	} {
		if !timeLayoutOf(scalar).keepsOffset(scalar, offset*60) {
			t.Errorf("%v may shift a time with the offset %d", scalar, offset)
		}
	}
}

// A lazyTime needs a field that a sample lacks, so only its values show the shift.
type lazyTime struct {
	at     time.Time
	layout string
}

func (l lazyTime) MarshalText() ([]byte, error) { return []byte(l.at.Format(l.layout)), nil }

func (l *lazyTime) UnmarshalText(text []byte) error {
	l.at, _ = time.Parse(time.DateTime, string(text))
	return nil
}

func TestScalarWithoutAUsableSampleIsDecoded(t *testing.T) {
	t.Parallel()
	noon := time.Date(2024, 5, 1, 12, 0, 0, 0, beijing)
	wantLoss(t, lazyTime{noon, time.DateTime}, "another instant")
	wantKept(t, lazyTime{noon.UTC(), time.DateTime})
}
