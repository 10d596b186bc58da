package valuecodec

import (
	"crypto/tls"
	"crypto/x509"
	"database/sql"
	"encoding/json"
	"go/version"
	"net/http"
	"reflect"
	"runtime"
	"testing"
)

type (
	// A wrapper counts by its name, which has its type argument.
	wrapper[T any] struct{}

	flag struct {
		Name  string
		Rules json.RawMessage
	}
)

func (wrapper[T]) MarshalJSON() ([]byte, error) { return nil, nil }
func (*wrapper[T]) UnmarshalJSON([]byte) error  { return nil }

// cfe6183f has stored these versions when Go 1.26 and Go 1.27 built it.
func TestVersionOfIsTheSameWithEachGo(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		of           reflect.Type
		go126, go127 string
		needsGo127   bool // Go 1.26 cannot derive the other version
	}{
		{reflect.TypeFor[flag](), "51sat_274umK", "_TyTCejaNjUp", false},
		{reflect.TypeFor[map[string][]*json.RawMessage](), "qsxHjek6Y4_I", "TzitcGqnTHqy", false},
		{reflect.TypeFor[struct{ json.RawMessage }](), "bmanYlCssI7L", "KCocZUM7WIPf", false},
		{reflect.TypeFor[sql.Null[json.RawMessage]](), "_m9_MEbMo2zo", "u9uJZLxQOnIG", false},
		{reflect.TypeFor[wrapper[json.RawMessage]](), "v57Q5Wb82Rmt", "7av3aOz8Cz9F", false},
		{reflect.TypeFor[wrapper[map[json.Number]sql.Null[[]*json.RawMessage]]](), "EhPp0quycAR8", "IkmmjHJ0zQAa", false},
		{reflect.TypeFor[wrapper[func(json.Marshaler) json.Unmarshaler]](), "NxtcyEtHChDv", "nFkP0ACaljCO", false},
		{reflect.TypeFor[wrapper[struct{ *json.RawMessage }]](), "1Ad_lrKISBpO", "IqNU3jkHkEJG", true},
		{reflect.TypeFor[json.Number](), "RzKH-CmNunFj", "RzKH-CmNunFj", false},
		{reflect.TypeFor[x509.Certificate](), "-zcz8rJD4oSj", "5bvjm9SCL7ho", true},
		{reflect.TypeFor[x509.CertificateRequest](), "_FGgPrUEyHlD", "2hSNwHInqJVL", true},
		{reflect.TypeFor[x509.RevocationList](), "WDbllnjRpaaz", "BSOQtmFmryTU", true},
		{reflect.TypeFor[tls.QUICConfig](), "p9kUtzvL7idp", "CCKH39S0bW5K", true},
		{reflect.TypeFor[http.Response](), "Km1HnpC-LNoQ", "cDGUUZLYHFVN", true},
		{reflect.TypeFor[http.Server](), "aEWWmXBQotXY", "zKj6h-0PVsI3", true},
		{reflect.TypeFor[json.UnmarshalTypeError](), "xzeZgcflSHKm", "bVVbKYYs14ZR", true},
	} {
		if got := VersionOf(c.of); got != c.go126 {
			t.Errorf("%v has the version %q, want %q", c.of, got, c.go126)
		}
		if c.needsGo127 && version.Compare(runtime.Version(), "go1.27") < 0 {
			continue
		}
		if _, found := named([]versioned{{name: c.go127}}, c.go126); !found {
			t.Errorf("%v: the item of a node with Go 1.27 is not found", c.of)
		}
	}
}

func TestOnlyTheSameVersionOfGo127IsRead(t *testing.T) {
	t.Parallel()
	own, other := versionOf[flag](), "_TyTCejaNjUp"
	for _, c := range []struct {
		stored, asked string
		found         bool
	}{
		{other + "/2", own + "/2", true},
		{"v" + other + other, "v" + own + own, true},
		{"\x00" + other, new(Codec).nameBeside(own), true},
		{other, own + "/2", false},
		{other + "/1", own + "/2", false},
		{other, versionOf[[]flag](), false},
	} {
		if _, found := named([]versioned{{name: c.stored}}, c.asked); found != c.found {
			t.Errorf("%q for %q: found = %t", c.stored, c.asked, found)
		}
	}
	if v, _ := named([]versioned{{name: other}, {name: own}}, own); v.name != own {
		t.Errorf("beside its own version, a cache reads %q", v.name)
	}
}
