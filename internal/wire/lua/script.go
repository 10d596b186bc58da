package lua

import (
	"crypto/fips140"

	"github.com/redis/rueidis"
)

// NewScript is rueidis.NewLuaScript, but also works with GODEBUG=fips140=only, under which SHA-1 panics.
// The hash is only Redis's name for a constant script. It protects nothing.
func NewScript(text string) (script *rueidis.Lua) {
	fips140.WithoutEnforcement(func() { script = rueidis.NewLuaScript(text) })
	return script
}
