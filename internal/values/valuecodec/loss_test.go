package valuecodec

import (
	"bytes"
	"database/sql"
	"encoding/gob"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"math/big"
	"net"
	"net/url"
	"reflect"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache/internal/base/errs"
	"github.com/go-nearcache/nearcache/internal/values/erased"
)

// defaultCodec returns the default codec of a type, and its log.
func defaultCodec[V any]() (*Codec, *strings.Builder) {
	log := new(strings.Builder)
	c := &Codec{Type: reflect.TypeFor[V](), JSON: PlainJSON, Default: true, Logger: slog.New(slog.NewTextHandler(log, nil))}
	c.Marshal, c.Unmarshal = JSON(c.Type)
	return c, log
}

// wantLoss requires that a value is neither written nor stored, and that its reader gets all its data. The error
// and the log must have the words, and no data.
func wantLoss[V any](t *testing.T, value V, words string) {
	t.Helper()
	c, log := defaultCodec[V]()
	if err := CheckLossless(c.Type, accepting); err != nil {
		t.Fatal(err)
	}
	loaded := erased.Of(&value)
	_, refusal := c.EncodeWritten("k", loaded)
	if !IsLoss(refusal) || !errors.Is(refusal, errs.ErrInvalidValue) || !strings.Contains(refusal.Error(), words) {
		t.Fatalf("%T: a write returns %v, want %q in it", value, refusal, words)
	}
	if _, err := encodeLoaded(c, &loaded); !IsLoss(err) || !isAsGiven(erased.As[V](loaded), value) {
		t.Errorf("%T: a load returns %v, %v", value, loaded.Reflect(), err)
	}
	if !strings.Contains(log.String(), "field=") || strings.Contains(log.String()+refusal.Error(), "secret") {
		t.Errorf("%T: want the field and no data in:\n%s%v", value, log, refusal)
	}
}

// isAsGiven lets only a list or map of interfaces differ, and only in its types. mend_test.go checks those.
func isAsGiven(got, given any) bool {
	switch given.(type) {
	case []any, map[string]any:
		return fmt.Sprint(got) == fmt.Sprint(given)
	}
	return reflect.DeepEqual(got, given)
}

func wantKept[V any](t *testing.T, value V) {
	t.Helper()
	c, log := defaultCodec[V]()
	loaded := erased.Of(&value)
	_, refusal := c.EncodeWritten("k", loaded)
	_, unstored := encodeLoaded(c, &loaded)
	if err := errors.Join(CheckLossless(c.Type, accepting), refusal, unstored); err != nil || log.Len() > 0 {
		t.Errorf("%T: %v\n%s", value, err, log)
	}
}

// A masked hides its text from JSON.
type masked string

func (masked) MarshalJSON() ([]byte, error) { return []byte(`"***"`), nil }

// A lenient decodes itself, and does not fill its private field.
type lenient struct {
	Name  string
	owner string
}

func (l *lenient) UnmarshalJSON(data []byte) error {
	return json.Unmarshal(data, &struct{ Name *string }{&l.Name})
}

type softlyDeleted struct {
	Name      string
	DeletedAt sql.NullTime `json:"-"`
}

type shadowing struct {
	Row
	ID string
}

func TestValuesThatJSONWouldChange(t *testing.T) {
	t.Parallel()
	type named struct{ Name string }
	wantLoss(t, []named{{"Ada"}, {"secret\xe9e"}}, "[].Name is not UTF-8")
	wantLoss(t, map[string]int{"secret\xff": 1}, "[…] is not UTF-8")
	wantLoss(t, map[string]any{"secret": []string{"\xff\xfe"}}, "is not UTF-8")
	wantLoss(t, map[string]any{"secret": int64(1<<53 + 1)}, "beyond 2⁵³")
	wantLoss(t, []any{map[string]uint64{"id": 1 << 63}}, "beyond 2⁵³")
	wantLoss(t, []any{json.Number("-123456789012345678901234567890")}, "beyond 2⁵³")
	wantLoss(t, []any{struct{ Modulus *big.Int }{big.NewInt(1 << 60)}}, "beyond 2⁵³")
	wantLoss(t, struct{ Cell any }{[]byte("secret")}, ".Cell holds bytes")
	wantLoss(t, struct{ Token masked }{"secret"}, ".Token does not come back")
	wantLoss(t, lenient{"Ada", "secret"}, ".owner does not come back")
	wantLoss(t, softlyDeleted{"Ada", sql.NullTime{Valid: true}}, ".DeletedAt does not come back")
	wantLoss(t, shadowing{Row{7}, "a"}, ".ID does not come back")
	wantLoss(t, url.URL{User: url.UserPassword("ada", "secret")}, ".User.username does not come back")
	wantLoss(t, struct { // it gets the methods of the time
		time.Time
		Name string
	}{time.Now(), "secret"}, ".Name does not come back")
}

// A folder's methods hide the pointers to the parents, and restore them.
type folder struct {
	Parent   *folder
	Children []*folder
}

func (f *folder) MarshalJSON() ([]byte, error) {
	return json.Marshal(append([]*folder{}, f.Children...))
}
func (f *folder) UnmarshalJSON(data []byte) error {
	err := json.Unmarshal(data, &f.Children)
	for _, child := range f.Children {
		child.Parent = f
	}
	return err
}

// A profile has a method, so any of its fields may be left out.
type (
	profile struct {
		Seen     time.Time
		Settings settings
	}
	settings struct {
		Tags []string `json:",omitempty"`
	}
)

func (p profile) MarshalJSON() ([]byte, error) {
	type plain profile
	return json.Marshal(plain(p))
}

func TestValuesThatSurviveAreKept(t *testing.T) {
	t.Parallel()
	for _, excerpt := range []string{"valid \ufffd", "Zoë"[:3], "Hi 🙂"[:5] + "...", "Hi 🙂"[:6] + " …"} {
		wantKept(t, map[string]any{"text": excerpt, "list": []string{excerpt}})
	}
	wantKept(t, map[string]any{"count": 1 << 53, "ratio": 1e20, "at": time.Now(), "none": nil, "n": json.Number("1.5")})
	wantKept(t, carried{"Ada", "secret"})
	wantKept(t, lenient{Name: "Ada"})
	wantKept(t, softlyDeleted{Name: "Ada"})
	wantKept(t, shadowing{ID: "a"})
	wantKept(t, struct { // the text makes the comparison run
		Text   string
		ID     int64
		Image  []byte
		Extra  any
		Zero   time.Time
		Tags   *[]string
		IP     net.IP
		Raw    json.RawMessage
		Hidden string `json:"-" nearcache:"-"`
	}{"\ufffd", 1 << 62, []byte{0xff}, 1, time.Time{}.Local(), new([]string), net.IP{10, 0, 0, 1}, []byte("{ }"), "a"})

	wantKept(t, profile{Seen: time.Unix(time.Time{}.Unix(), 0), Settings: settings{Tags: []string{}}})

	root := new(folder)
	root.Children = []*folder{{Parent: root}, {Parent: root}}
	wantKept(t, root)
}

// A level is written as a word, and cannot be read from that.
type level int

func (level) MarshalJSON() ([]byte, error) { return []byte(`"high"`), nil }

// An explicit JSON accepts changes, but a write must not store what no reader can decode.
func TestUndecodableValueIsNotWritten(t *testing.T) {
	t.Parallel()
	type shape struct {
		Level *level
		Error error
		Text  string
	}
	c, _ := defaultCodec[shape]()
	c.Default = false
	for _, value := range []shape{{Level: new(level)}, {Error: errors.New("failed")}} {
		if _, err := c.EncodeWritten("k", erased.Of(&value)); !IsLoss(err) {
			t.Errorf("%+v: %v", value, err)
		}
	}
	if _, err := c.EncodeWritten("k", erased.Of(&shape{Text: "\xff\xfe"})); err != nil {
		t.Error(err)
	}
}

func TestLossOfAnOwnCodecIsLoggedInTests(t *testing.T) {
	t.Parallel()
	type model struct {
		Name    string
		Admin   *bool
		At      time.Time
		session int
		cursor  int `nearcache:"-"`
	}
	for want, value := range map[string]model{
		"":              {Name: "\xff", Admin: new(true), At: time.Now(), cursor: 1},
		"model.Admin":   {Admin: new(false)},
		"model.session": {session: 1},
	} {
		for _, compares := range []bool{false, true} {
			for _, loaded := range []bool{false, true} {
				c, log := gobCodec[model]()
				c.CompareAll = compares
				given := erased.Of(&value)
				var err error
				if loaded {
					_, err = encodeLoaded(c, &given)
				} else {
					_, err = c.EncodeWritten("k", given)
				}
				logs := compares && want != ""
				if err != nil || logs != (log.Len() > 0) || logs && !strings.Contains(log.String(), want) {
					t.Errorf("%q, compares %t, loaded %t: %v\n%s", want, compares, loaded, err, log)
				}
			}
		}
	}
}

func gobCodec[V any]() (*Codec, *strings.Builder) {
	c, log := defaultCodec[V]()
	c.JSON, c.Default = nil, false
	c.Marshal = func(value erased.Value) ([]byte, error) {
		var data bytes.Buffer
		err := gob.NewEncoder(&data).Encode(value.Pointer())
		return data.Bytes(), err
	}
	c.Unmarshal = erased.Decoder(func(data []byte) (value V, err error) {
		err = gob.NewDecoder(bytes.NewReader(data)).Decode(&value)
		return value, err
	})
	return c, log
}

type lockedIndex struct {
	mu    sync.Mutex
	Names []string
}

func (l *lockedIndex) MarshalJSON() ([]byte, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return json.Marshal(struct{ Names []string }{l.Names})
}

// The race detector fails this test if the comparison reads a field that a lock protects.
func TestComparisonReadsNoLockedField(t *testing.T) {
	t.Parallel()
	type page struct {
		once   sync.Once
		parsed []string
		Index  *lockedIndex
	}
	p := &page{Index: &lockedIndex{Names: []string{"Ada"}}}
	var writer sync.WaitGroup
	defer writer.Wait()
	writer.Go(func() {
		p.Index.mu.Lock()
		p.Index.Names[0] = "Grace"
		p.Index.mu.Unlock()
		p.once.Do(func() { p.parsed = []string{"text"} })
	})
	wantKept(t, p)
}
