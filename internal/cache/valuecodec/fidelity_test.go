package valuecodec

import (
	"bytes"
	"encoding/json"
	"log/slog"
	"slices"
	"strings"
	"testing"

	"github.com/go-nearcache/nearcache/internal/erased"
)

func TestRemedyFitsTheCodecAndTheField(t *testing.T) {
	type model struct {
		Any     any
		Hidden  int `json:"-"`
		private int
	}
	for name, test := range map[string]struct {
		value    model
		ownCodec bool
		want     string
	}{
		"unexported":    {value: model{private: 1}, want: "export the field with a concrete type"},
		"interface":     {value: model{Any: 1}, want: "if it is no column"},
		"hidden column": {value: model{Hidden: 1}, want: "a struct of your own"},
		"own codec":     {value: model{Any: 1}, ownCodec: true, want: "choose another Config.Codec"},
	} {
		t.Run(name, func(t *testing.T) {
			var log bytes.Buffer
			given := erased.Of(&test.value)
			c := Codec{Type: given.Reflect().Type(), Logger: slog.New(slog.NewTextHandler(&log, nil))}
			c.Marshal, c.Unmarshal = JSON(c.Type)
			if !test.ownCodec {
				c.JSON, c.Default = PlainJSON, true
			}
			if _, err := c.EncodeLoaded("k", &given); err != nil {
				t.Fatal(err)
			}
			if got := log.String(); strings.Count(got, "remedy=") != 1 || !strings.Contains(got, test.want) {
				t.Errorf("want one remedy with %q, got:\n%s", test.want, got)
			}
		})
	}
}

// These types have the shape of the models that Ent generates.
type (
	entUser struct {
		entConfig `json:"-"`
		Name      string
		Password  string `json:"-"`
		Extra     any
		Edges     struct {
			Pets        []*entPet
			loadedTypes [1]bool
		}
	}
	entPet struct {
		entConfig `json:"-"`
		Name      string
		owner     *int
	}
	entConfig struct {
		driver any
		log    func(...any)
		hooks  *[]func()
	}
)

type warning struct{ Field, Remedy string }

// warningsOf returns what the default codec logs about a loaded value.
func warningsOf[V any](t *testing.T, value V) (warnings []warning) {
	t.Helper()
	var log bytes.Buffer
	given := erased.Of(&value)
	c := Codec{Type: given.Reflect().Type(), JSON: PlainJSON, Default: true, Logger: slog.New(slog.NewJSONHandler(&log, nil))}
	c.Marshal, c.Unmarshal = JSON(c.Type)
	if _, err := c.EncodeLoaded("k", &given); err != nil {
		t.Fatal(err)
	}
	for line := range bytes.Lines(log.Bytes()) {
		var w warning
		if err := json.Unmarshal(line, &w); err != nil {
			t.Fatal(err)
		}
		warnings = append(warnings, w)
	}
	return warnings
}

func TestGeneratedModelGetsOneWarning(t *testing.T) {
	client := entConfig{driver: "postgres", log: t.Log, hooks: new([]func())}
	plain := entUser{entConfig: client, Name: "Ada"}
	withEdge := plain
	withEdge.Edges.Pets = []*entPet{{entConfig: client, owner: new(1)}}
	withEdge.Edges.loadedTypes[0] = true
	type page struct {
		User   entUser
		cursor int
	}
	const user = "valuecodec.entUser"
	for name, test := range map[string]struct{ got, want []warning }{
		"a model":      {warningsOf(t, plain), []warning{{user + ".entConfig", modelRemedy}}},
		"with an edge": {warningsOf(t, withEdge), []warning{{user + ".entConfig", modelRemedy}}},
		"a list":       {warningsOf(t, []entUser{plain, withEdge}), []warning{{"[]" + user + "[].entConfig", modelRemedy}}},
		"exported fields keep their warnings": {
			warningsOf(t, entUser{entConfig: client, Password: "hash", Extra: 1}),
			[]warning{{user + ".entConfig", modelRemedy}, {user + ".Extra", taggableRemedy}, {user + ".Password", columnRemedy}},
		},
		"a field beside the model keeps its warning": {
			warningsOf(t, page{plain, 1}),
			[]warning{{"valuecodec.page.User.entConfig", modelRemedy}, {"valuecodec.page.cursor", exportRemedy}},
		},
		"an empty handle is not blamed": {
			warningsOf(t, entPet{owner: new(1)}), []warning{{"valuecodec.entPet.owner", exportRemedy}},
		},
	} {
		if !slices.Equal(test.got, test.want) {
			t.Errorf("%s: got %q, want %q", name, test.got, test.want)
		}
	}
}

// gob would follow the pointer to the parent until the stack overflows.
func TestHiddenCycleIsNotSentToGob(t *testing.T) {
	type category struct {
		Parent   *category `json:"-"`
		Children []*category
	}
	root := new(category)
	root.Children = []*category{{Parent: root}}
	if got := warningsOf(t, root); len(got) != 1 || strings.Contains(got[0].Remedy, "gob") {
		t.Errorf("got %q, want one remedy without gob", got)
	}
}
