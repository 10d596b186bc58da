package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
)

func TestWritesFollowTheGuide(t *testing.T) {
	w := &workshop{root: t.TempDir()}
	git := func(arguments ...string) {
		_, err := output(exec.Command("git", append([]string{"-C", w.root}, arguments...)...))
		testutil.Check(t, err)
	}
	git("init", "--quiet")
	testutil.Check(t, os.Mkdir(filepath.Join(w.root, "docs"), 0o755))
	for guide, want := range map[string]bool{
		"_, err := nearcache.DeferInvalidations(ctx, run)":       false,
		"conn, err := db.Conn(ctx)":                              false,
		"db.ExecContext(ctx, query); users.Delete(ctx, id)":      true,
		"`DeferInvalidations` is only mentioned, and not called": true,
	} {
		testutil.Check(t, os.WriteFile(filepath.Join(w.root, "docs", "guide.md"), []byte(guide), 0o644))
		git("add", "docs")
		if got, err := w.guideAlwaysInvalidates(workingTree); got != want || err != nil {
			t.Errorf("%s: got %t, %v", guide, got, err)
		}
	}
}
