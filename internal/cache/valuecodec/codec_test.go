package valuecodec

import (
	"log/slog"
	"reflect"
	"strings"
	"testing"

	"github.com/go-nearcache/nearcache/internal/erased"
)

// A round trip is of the value's own bytes, which get their version only when they are stored.
func TestRoundTripWithAndWithoutVersion(t *testing.T) {
	t.Parallel()
	type lossy struct{ Kept, lost int }
	for _, version := range []string{"", "2"} {
		for _, path := range []string{"written", "loaded"} {
			var log strings.Builder
			c := Codec{Type: reflect.TypeFor[lossy](), Version: version, CompareAll: true, Logger: slog.New(slog.NewTextHandler(&log, nil))}
			c.Marshal, c.Unmarshal = JSON(c.Type)
			value := erased.Of(&lossy{1, 2})
			var err error
			if path == "written" {
				_, err = c.EncodeWritten("k", value)
			} else if _, err = c.EncodeLoaded("k", &value); erased.As[lossy](value) != (lossy{Kept: 1}) {
				t.Errorf("version %q: the first reader gets %v, which later readers do not", version, value.Reflect())
			}
			if err != nil || strings.Contains(log.String(), "ERROR") || !strings.Contains(log.String(), "lossy.lost") {
				t.Errorf("version %q, %s: error %v; the log should name the lost field and no error:\n%s", version, path, err, &log)
			}
		}
	}
}
