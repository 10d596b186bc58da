package scripttest

import (
	"regexp"
	"slices"
	"strings"
	"testing"
)

// A part that is missing from one of these lists would never run, and nothing would fail.
func TestEveryNightlyPartIsScheduled(t *testing.T) {
	names := func(path, pattern string) (found []string) {
		for _, match := range regexp.MustCompile(pattern).FindAllStringSubmatch(read(t, path), -1) {
			found = append(found, strings.Fields(strings.ReplaceAll(match[1], ",", " "))...)
		}
		return found
	}
	parts := names("../../.ci/nightly", `(?m)^part_(\w+)\(\)`)
	if len(parts) == 0 {
		t.Fatal(".ci/nightly has no part")
	}
	for path, pattern := range map[string]string{
		"../../.ci/nightly":                   `(?m)^parts=\((.*)\)`,
		"../../.github/workflows/nightly.yml": `part: \[(.*)\]`,
	} {
		if listed := names(path, pattern); !slices.Equal(listed, parts) {
			t.Errorf("%s lists the parts %q, want %q", path, listed, parts)
		}
	}
}

func TestNightlyRefusesAnUnknownPart(t *testing.T) {
	output, err := run(t, "../..", nil, ".ci/nightly", "earthquake")
	if err == nil || !strings.Contains(output, "no part 'earthquake': choose from library") {
		t.Errorf("got the error %v and %q", err, output)
	}
}
