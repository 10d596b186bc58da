package main

import (
	"crypto/sha256"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
)

// These sides are not commits.
const (
	workingTree = "tree"
	cacheAside  = "cache-aside"
	perRequest  = "per-request"
)

func isRelease(name string) bool { return name != cacheAside && name != perRequest }

// A workshop builds and runs the sides.
type workshop struct {
	root    string            // of the repository
	sources map[string][]byte // of a side's program, by path from the root
	kept    string            // the folder of what later runs reuse
	scratch string            // the folder of this run alone
}

func openWorkshop() (*workshop, error) {
	root, err := output(exec.Command("git", "rev-parse", "--show-toplevel"))
	if err != nil {
		return nil, err
	}
	w := &workshop{root: root, sources: make(map[string][]byte)}
	version, err := w.readSources()
	if err != nil {
		return nil, err
	}
	w.kept = filepath.Join(root, "bin", "loads", version)
	if err := os.MkdirAll(w.kept, 0o755); err != nil {
		return nil, err
	}
	w.scratch, err = os.MkdirTemp(w.kept, ".run") // beside the kept files, so that a rename can publish one
	return w, err
}

func (w *workshop) close() { _ = os.RemoveAll(w.scratch) }

// readSources returns a hash of everything that decides a release's results.
func (w *workshop) readSources() (version string, err error) {
	hash := sha256.New()
	fmt.Fprintln(hash, runtime.Version())
	for _, folder := range []string{"test/loads/service", "test/loads/fleet"} {
		files, err := os.ReadDir(filepath.Join(w.root, folder))
		if err != nil {
			return "", err
		}
		for _, file := range files {
			name := file.Name()
			otherTest := strings.HasSuffix(name, "_test.go") && name != "seeds_test.go"
			if otherTest || filepath.Ext(name) != ".go" {
				continue
			}
			path := filepath.Join(folder, name)
			if w.sources[path], err = os.ReadFile(filepath.Join(w.root, path)); err != nil {
				return "", err
			}
			fmt.Fprintf(hash, "%s %q\n", path, w.sources[path])
		}
	}
	return fmt.Sprintf("%x", hash.Sum(nil)[:6]), nil
}

// identify returns the hash of a commit, because a name such as main moves. Other sides keep their name.
func (w *workshop) identify(name string) (string, error) {
	if name == workingTree || !isRelease(name) {
		return name, nil
	}
	return output(exec.Command("git", "-C", w.root, "rev-parse", "--verify", "--end-of-options", name+"^{commit}"))
}

// guideAlwaysInvalidates reports whether the writes in a side's guide invalidate even if they got no connection.
// Users copy that code, so it is part of a release.
func (w *workshop) guideAlwaysInvalidates(name string) (bool, error) {
	id, err := w.identify(name)
	if err != nil {
		return false, err
	}
	arguments := []string{"-C", w.root, "grep", "--quiet", "--fixed-strings"}
	// With either of these, a write that gets no connection returns before it invalidates.
	arguments = append(arguments, "-e", "db.Conn(ctx)", "-e", "nearcache.DeferInvalidations(")
	if id != workingTree && isRelease(id) {
		arguments = append(arguments, id)
	}
	grep := exec.Command("git", append(arguments, "--", "docs/guide.md")...)
	_, err = output(grep)
	const noMatch = 1
	if grep.ProcessState.ExitCode() == noMatch {
		return true, nil
	}
	return false, err
}

// program returns the binary of a side, and builds it if necessary.
func (w *workshop) program(id string) (string, error) {
	if id == workingTree || !isRelease(id) {
		program := filepath.Join(w.scratch, "tree.test")
		if exists(program) {
			return program, nil
		}
		return program, compile(w.root, program)
	}

	program := filepath.Join(w.kept, id+".test")
	if exists(program) {
		return program, nil
	}
	tree := filepath.Join(w.scratch, id)
	if err := w.export(id, tree); err != nil {
		return "", err
	}
	if err := compile(tree, tree+".test"); err != nil {
		return "", err
	}
	return program, os.Rename(tree+".test", program)
}

// export writes the library of a commit and today's program into a folder.
func (w *workshop) export(commit, tree string) error {
	if err := os.MkdirAll(tree, 0o755); err != nil {
		return err
	}
	if _, err := output(exec.Command("git", "-C", w.root, "archive", "-o", tree+".tar", commit)); err != nil {
		return err
	}
	if _, err := output(exec.Command("tar", "-x", "-f", tree+".tar", "-C", tree)); err != nil {
		return err
	}
	if err := os.RemoveAll(filepath.Join(tree, "test", "loads")); err != nil {
		return err
	}
	for path, text := range w.sources {
		path = filepath.Join(tree, path)
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			return err
		}
		if err := os.WriteFile(path, text, 0o644); err != nil {
			return err
		}
	}
	return nil
}

// compile uses -trimpath, so that all trees share the packages that they have in common.
func compile(tree, program string) error {
	command := exec.Command("go", "test", "-c", "-trimpath", "-vet=off", "-o", program, "./test/loads/fleet")
	command.Dir = tree
	command.Env = append(command.Environ(), "GOWORK=off")
	_, err := output(command)
	return err
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

// output runs a command. The error includes all that the command has printed.
func output(command *exec.Cmd) (string, error) {
	var stderr strings.Builder
	command.Stderr = &stderr
	stdout, err := command.Output()
	if err != nil {
		return "", fmt.Errorf("%s: %w\n%s%s", filepath.Base(command.Path), err, stdout, &stderr)
	}
	return strings.TrimSpace(string(stdout)), nil
}
