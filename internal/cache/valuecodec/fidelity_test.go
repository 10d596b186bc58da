package valuecodec

import (
	"bytes"
	"log/slog"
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
		"hidden column": {value: model{Hidden: 1}, want: "that carries the field"},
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
