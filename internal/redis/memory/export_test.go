package memory

import (
	"maps"
	"slices"
)

func CommandNames() []string { return slices.Collect(maps.Keys(commands)) }
func ScriptTexts() []string  { return slices.Sorted(maps.Keys(scripts)) }
