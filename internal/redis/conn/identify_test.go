package conn

import (
	"strings"
	"testing"

	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

func TestWho(t *testing.T) {
	s := redistest.Start(t, redistest.Config{Password: "secret"})
	option := s.ClientOption()
	id, err := Identify(t.Context(), option)
	if err != nil || id.Run != redistest.InfoField(text(t, s, "INFO", "server"), "run_id") || id.Replica {
		t.Errorf("%+v %v", id, err)
	}
	option.Password = "wrong"
	if _, err := Identify(t.Context(), option); err == nil || !strings.HasPrefix(err.Error(), "WRONGPASS") {
		t.Errorf("a wrong password: %v", err)
	}
}
