package scripttest

import (
	"path/filepath"
	"strings"
	"testing"
)

func TestOnlyChangedLinesOfTheLibraryMustBeShort(t *testing.T) {
	t.Parallel()
	folder, git := repository(t)
	for _, script := range []string{"line-length", "releases"} {
		write(t, filepath.Join(folder, "scripts", script), read(t, "../../scripts/"+script), 0o755)
	}
	line := func(columns int) string { return "\t// " + strings.Repeat("x", columns-7) + "\n" }
	write(t, filepath.Join(folder, "internal/a/a.go"), line(130), 0o644)
	git("add", "-A")
	git("commit", "-q", "-m", "Release")
	git("tag", "v1.0.0")

	allowed := line(130) + line(120) + "// https://" + strings.Repeat("x", 120) + "\n"
	write(t, filepath.Join(folder, "internal/a/a.go"), allowed, 0o644)
	write(t, filepath.Join(folder, "internal/a/a_test.go"), line(130), 0o644)
	git("add", "-A")
	if output, err := run(t, folder, environment, "scripts/line-length"); err != nil {
		t.Errorf("%v: %s", err, output)
	}

	write(t, filepath.Join(folder, "internal/a/a.go"), allowed+line(121), 0o644)
	output, err := run(t, folder, environment, "scripts/line-length")
	if want := "internal/a/a.go:4: the line has 121 columns: wrap it at 120\n"; err == nil || output != want {
		t.Errorf("got the error %v and %q, want %q", err, output, want)
	}
}
