package valuecodec

import (
	"bytes"
	"context"
	"database/sql"
	"encoding/json"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache/internal/erased"
)

type account struct {
	Name string
	Hash string `json:"-"`
}

// A redacted hides one column with a tag, and one with its method.
type redacted struct {
	Name, Token string
	Hash        string `json:"-"`
}

func (r redacted) MarshalJSON() ([]byte, error) { return json.Marshal(account{Name: r.Name}) }

// A restored carries its hidden field with its own methods.
type restored account

func (r *restored) MarshalJSON() ([]byte, error)    { return json.Marshal(r.Hash) }
func (r *restored) UnmarshalJSON(data []byte) error { return json.Unmarshal(data, &r.Hash) }

type generatedMessage struct {
	Hash          string `json:"-" protobuf:"bytes,1"`
	XXX_sizecache int32  `json:"-"` // the name that protoc generates
}

func (*generatedMessage) ProtoMessage() {}

// wantDropped writes and loads a value with the default codec. The log must name exactly the given fields.
func wantDropped[V any](t *testing.T, value V, want ...string) {
	t.Helper()
	var log bytes.Buffer
	given := erased.Of(&value)
	c := Codec{Type: given.Reflect().Type(), Logger: slog.New(slog.NewJSONHandler(&log, nil)), JSON: PlainJSON, Default: true}
	c.Marshal, c.Unmarshal = JSON(c.Type)
	if _, err := c.EncodeWritten("k", given); err != nil {
		t.Fatal(err)
	}
	if _, err := c.EncodeLoaded("k", &given); err != nil {
		t.Fatal(err)
	}
	var got []string
	for line := range bytes.Lines(log.Bytes()) {
		var record struct{ Field string }
		if err := json.Unmarshal(line, &record); err != nil {
			t.Fatal(err)
		}
		got = append(got, strings.TrimPrefix(record.Field, c.Type.String()))
	}
	if !slices.Equal(got, want) || strings.Contains(log.String(), "secret") {
		t.Errorf("want the fields %q and no data, got:\n%s", want, &log)
	}
	if lost := c.fidelity.lost.Load(); lost != nil {
		t.Errorf("the warning of %s would make Update fail", *lost)
	}
}

func TestDroppedColumnsAreLoggedOnce(t *testing.T) {
	ada := account{"Ada", "secret"}
	wantDropped(t, ada, ".Hash")
	wantDropped(t, &ada, ".Hash")
	wantDropped(t, []*account{nil, {}, &ada, &ada}, "[].Hash")
	wantDropped(t, map[string][1]account{"secret": {ada}}, "[…][].Hash")
	wantDropped(t, struct{ account }{ada}, ".account.Hash")
	wantDropped(t, struct{ Author, Editor *account }{&ada, &ada}, ".Author.Hash", ".Editor.Hash")
	wantDropped(t, redacted{"Ada", "secret", "secret"}, ".Token", ".Hash")
	wantDropped(t, &generatedMessage{"secret", 8}, ".Hash")

	type Model struct{ ID int }
	type row struct {
		Model   `json:"-"`
		Image   []byte
		Owner   account
		Admin   *bool         `json:"-" yaml:"-"`
		Deleted time.Time     `json:"-"`
		Tenant  sql.NullInt64 `json:"-" gorm:"-:migration"`
	}
	wantDropped(t, row{Model{1}, make([]byte, 2*maxCompared), ada, new(false), time.Now(), sql.NullInt64{Valid: true}},
		".Model", ".Owner.Hash", ".Admin", ".Deleted", ".Tenant")

	type tree struct {
		ID       int `json:"-"`
		Children []tree
	}
	wantDropped(t, tree{0, []tree{{1, []tree{{2, nil}}}}}, ".ID")
}

func TestHiddenFieldsThatLoseNoColumnAreNotLogged(t *testing.T) {
	wantDropped(t, account{Name: "Ada"})
	wantDropped(t, restored{Hash: "secret"})
	wantDropped(t, struct {
		Sqlx   int `json:"-" db:"-"`
		Gorm   int `json:"-" gorm:"-:all"`
		Bun    int `json:"-" bun:"-"`
		Boiler int `json:"-" boil:"-"`
	}{1, 1, 1, 1})
	wantDropped(t, struct {
		Roles   []string        `json:"-"`
		Labels  map[string]int  `json:"-"`
		OnSave  func()          `json:"-"`
		Context context.Context `json:"-"`
		Logger  *slog.Logger    `json:"-"`
	}{[]string{}, map[string]int{}, func() {}, t.Context(), slog.Default()})
}

type lockedIndex struct {
	mu       sync.Mutex
	Accounts []account
}

func (l *lockedIndex) MarshalJSON() ([]byte, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return json.Marshal(struct{ Accounts []account }{l.Accounts})
}

// The race detector fails this test if the search reads a field that a lock protects.
func TestColumnSearchReadsNoLockedField(t *testing.T) {
	type page struct {
		once   sync.Once
		Parsed []string     `json:"-"`
		Views  atomic.Int64 `json:"-"`
		Draft  bool         `json:"-" db:"draft"`
		Index  *lockedIndex
	}
	p := &page{Draft: true, Index: &lockedIndex{Accounts: []account{{Hash: "secret"}}}}
	var writer sync.WaitGroup
	defer writer.Wait()
	writer.Go(func() {
		p.Index.mu.Lock()
		p.Index.Accounts[0].Hash = "another secret"
		p.Index.mu.Unlock()
		p.once.Do(func() { p.Parsed = []string{"text"} })
		p.Views.Add(1)
	})
	wantDropped(t, p, ".Draft")
}
