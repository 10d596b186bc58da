package scripttest

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
)

// run runs a command in a folder with variables of the environment besides, or in place of, the test's own, and returns what it printed.
func run(t *testing.T, folder string, environment []string, command string, args ...string) (string, error) {
	t.Helper()
	c := exec.Command(command, args...)
	c.Dir, c.Env = folder, append(os.Environ(), environment...)
	output, err := c.CombinedOutput()
	return string(output), err
}

func write(t *testing.T, path, text string, mode os.FileMode) {
	t.Helper()
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		t.Fatal(err)
	}
	// A process that another test starts meanwhile would inherit the open file, and Linux refuses to run a file that is open for writing.
	syscall.ForkLock.RLock()
	defer syscall.ForkLock.RUnlock()
	if err := os.WriteFile(path, []byte(text), mode); err != nil {
		t.Fatal(err)
	}
}

func read(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// A machine is a PATH with little on it, and a package manager that knows some packages. Each package brings a command.
func machine(t *testing.T, manager string, commands []string, packages map[string]string) (path string) {
	t.Helper()
	path = t.TempDir()
	for _, tool := range []string{"sh", "sed", "id", "mktemp", "cat", "ls", "rm", "env", "touch", "chmod"} {
		found, err := exec.LookPath(tool)
		if err != nil {
			t.Fatal(err)
		}
		if err := os.Symlink(found, filepath.Join(path, tool)); err != nil {
			t.Fatal(err)
		}
	}
	for _, command := range commands {
		write(t, filepath.Join(path, command), "#!/bin/sh\n", 0o755)
	}
	write(t, filepath.Join(path, "sudo"), "#!/bin/sh\nexec \"$@\"\n", 0o755)
	script := "#!/bin/sh\nfor word in \"$@\"; do case $word in install|add|update|-*) ;;\n"
	for name, command := range packages {
		script += name + ") touch " + path + "/" + command + "; chmod +x " + path + "/" + command + " ;;\n"
	}
	write(t, filepath.Join(path, manager), script+"*) echo no package $word; exit 1 ;;\nesac; done\n", 0o755)
	return path
}

func TestInstall(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		manager  string
		commands []string
		packages map[string]string
		wants    []string
		brings   string // "" if it must fail
		says     string
	}{
		"redis":                {"dnf", nil, map[string]string{"redis": "redis-server"}, []string{"redis-server"}, "redis-server", "installing redis with dnf"},
		"valkey alone":         {"dnf", nil, map[string]string{"valkey": "valkey-server", "maven": "mvn"}, []string{"mvn", "redis-server"}, "valkey-server", "installing"},
		"valkey of Debian":     {"apt-get", nil, map[string]string{"valkey-server": "valkey-server"}, []string{"redis-server"}, "valkey-server", "installing"},
		"valkey is there":      {"apk", []string{"valkey-server"}, nil, []string{"redis-server"}, "valkey-server", ""},
		"a browser is there":   {"apt-get", []string{"google-chrome"}, nil, []string{"chromium"}, "google-chrome", ""},
		"neither":              {"dnf", nil, map[string]string{"maven": "mvn"}, []string{"redis-server"}, "", "dnf could not install redis"},
		"a package that fails": {"dnf", nil, nil, []string{"mvn"}, "", "dnf could not install maven"},
		"unknown":              {"dnf", nil, nil, []string{"tea"}, "", "no dnf package is known for 'tea'"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			path := machine(t, test.manager, test.commands, test.packages)
			output, err := run(t, "../..", []string{"PATH=" + path}, "scripts/install", test.wants...)
			if (err == nil) != (test.brings != "") || !strings.Contains(output, test.says) || test.says == "" && output != "" {
				t.Errorf("%v; it says %q", err, output)
			}
			if test.brings != "" {
				if _, err := os.Stat(filepath.Join(path, test.brings)); err != nil {
					t.Error(err)
				}
			}
		})
	}
}

const path = "example.invalid/cache.git"

// repository makes one with the scripts of this one, and the files that a release changes.
func repository(t *testing.T) (folder string, git func(args ...string) string) {
	t.Helper()
	folder = t.TempDir()
	for _, script := range []string{"release", "pin", "require", "modules"} {
		write(t, filepath.Join(folder, "scripts", script), read(t, "../../scripts/"+script), 0o755)
	}
	write(t, filepath.Join(folder, "go.mod"), "module "+path+"\n\ngo 1.26.0\n", 0o644)
	write(t, filepath.Join(folder, "telemetry/telemetry.go"), "package telemetry\n\nconst (\n\tVersion = \"0.0.0\"\n)\n", 0o644)
	write(t, filepath.Join(folder, "CHANGELOG.md"), "# Changelog\n\n## [Unreleased]\n\n- New\n", 0o644)
	write(t, filepath.Join(folder, "bus/go.mod"), "module "+path+"/bus\n\nrequire "+path+" v0.0.0\n\nreplace "+path+" => ..\n", 0o644)
	write(t, filepath.Join(folder, "examples/go.mod"), "module "+path+"/examples\n\nrequire (\n\t"+path+" v0.0.0\n\t"+path+"/bus v0.0.0 // indirect\n\texample.com/other v0.0.0\n)\n", 0o644)
	git = func(args ...string) string {
		t.Helper()
		output, err := run(t, folder, environment, "git", args...)
		if err != nil {
			t.Fatalf("git %v: %v: %s", args, err, output)
		}
		return strings.TrimSpace(output)
	}
	git("init", "-q", "-b", "main")
	git("config", "maintenance.auto", "false") // it runs in the background, and would write to the folder while that is removed
	git("add", "-A")
	git("commit", "-q", "-m", "Begin")
	return folder, git
}

// environment has git do without the user's own configuration.
var environment = []string{
	"GIT_CONFIG_GLOBAL=/dev/null", "GIT_CONFIG_NOSYSTEM=1", "GOWORK=off",
	"GIT_AUTHOR_NAME=Ada", "GIT_AUTHOR_EMAIL=ada@localhost", "GIT_COMMITTER_NAME=Ada", "GIT_COMMITTER_EMAIL=ada@localhost",
}

func TestRelease(t *testing.T) {
	t.Parallel()
	folder, git := repository(t)
	release := func(version string) string {
		t.Helper()
		output, err := run(t, folder, environment, "scripts/release", "--untested", version)
		if err != nil {
			t.Fatalf("%v: %s", err, output)
		}
		return output
	}
	output := release("v0.9.0-rc.1")
	if want := "git push --atomic origin main v0.9.0-rc.1 bus/v0.9.0-rc.1\n"; !strings.Contains(output, want) {
		t.Errorf("it says %q; want %q", output, want)
	}
	for file, want := range map[string]string{
		"telemetry/telemetry.go": `Version = "0.9.0-rc.1"`,
		"CHANGELOG.md":           "## [Unreleased]\n\n## [0.9.0-rc.1] - ",
		"bus/go.mod":             "require " + path + " v0.9.0-rc.1\n\nreplace " + path + " => ..\n",
		"examples/go.mod":        "\t" + path + " v0.9.0-rc.1\n\t" + path + "/bus v0.9.0-rc.1 // indirect\n\texample.com/other v0.0.0\n",
	} {
		if text := read(t, filepath.Join(folder, file)); !strings.Contains(text, want) {
			t.Errorf("%s is %q; want %q", file, text, want)
		}
	}
	if status, one, other := git("status", "--porcelain"), git("rev-parse", "v0.9.0-rc.1^{}"), git("rev-parse", "bus/v0.9.0-rc.1^{}"); status != "" || one != other {
		t.Errorf("status %q, tags on %s and %s", status, one, other)
	}
	release("v0.9.0")
	release("v0.10.0")
	if tags := git("tag"); strings.Contains(tags, "examples") || strings.Count(tags, "\n") != 5 {
		t.Errorf("tags: %q", tags)
	}
}

// What cannot be released is refused with the way out, and changes nothing.
func TestReleaseRefuses(t *testing.T) {
	t.Parallel()
	folder, git := repository(t)
	git("tag", "v0.2.0")
	git("tag", "bus/v0.3.0")
	head := git("rev-parse", "HEAD")
	refuses := func(want string, args ...string) {
		t.Helper()
		output, err := run(t, folder, environment, "scripts/release", append([]string{"--untested"}, args...)...)
		if err == nil || !strings.Contains(output, want) {
			t.Errorf("%q: %v: it says %q; want %q", args, err, output, want)
		}
	}
	refuses("give one version")
	refuses("give one version", "v0.3.0", "v0.4.0")
	for _, version := range []string{"", "0.3.0", "v0.3", "v0.03.0", "v0.3.0-", "v0.3.0-01", "v0.3.0-rc..1", "v0.3.0+build", "v0.3.0 ", "latest", "v0.3.0\nv0.4.0"} {
		refuses("is no version of a Go module", version)
	}
	refuses(path+"/v2", "v2.0.0")
	refuses("the tag v0.2.0 exists", "v0.2.0")
	refuses("the tag bus/v0.3.0 exists", "v0.3.0")
	refuses("v0.1.9 is older than v0.2.0", "v0.1.9")
	refuses("v0.2.0-rc.1 is older than v0.2.0", "v0.2.0-rc.1")

	write(t, filepath.Join(folder, "new"), "", 0o644)
	refuses("changes that no commit has", "v0.4.0")
	git("add", "new")
	refuses("changes that no commit has", "v0.4.0")
	git("rm", "-q", "--cached", "new")
	if err := os.Remove(filepath.Join(folder, "new")); err != nil {
		t.Fatal(err)
	}
	git("checkout", "-q", "--detach")
	refuses("no branch is checked out", "v0.4.0")
	git("checkout", "-q", "main")
	if now, status := git("rev-parse", "HEAD"), git("status", "--porcelain"); now != head || status != "" {
		t.Errorf("HEAD is %s and was %s; status %q", now, head, status)
	}

	git("config", "tag.gpgSign", "true")
	git("config", "gpg.program", "false")
	refuses("gpg failed to sign", "v0.4.0")
	git("config", "tag.gpgSign", "false")
	if now, status, tags := git("rev-parse", "HEAD"), git("status", "--porcelain"), git("tag"); now != head || status != "" || tags != "bus/v0.3.0\nv0.2.0" {
		t.Errorf("a release that failed leaves HEAD on %s, status %q and the tags %q", now, status, tags)
	}

	write(t, filepath.Join(folder, "CHANGELOG.md"), "# Changelog\n", 0o644)
	git("commit", "-q", "-a", "-m", "No section")
	refuses("CHANGELOG.md has no line '## [Unreleased]'", "v0.4.0")
	if status := git("status", "--porcelain"); status != "" {
		t.Errorf("a release that failed leaves %q", status)
	}
}

// The version that scripts/pin writes is the one that the go command derives from the commit.
func TestPin(t *testing.T) {
	t.Parallel()
	folder, git := repository(t)
	pins := func(commit string) {
		t.Helper()
		if output, err := run(t, folder, append(environment, "TZ=Asia/Tokyo"), "scripts/pin"); err != nil {
			t.Fatalf("%v: %s", err, output)
		}
		// The suffix .git makes the go command skip its HTTP lookup, and git maps the URL to the folder.
		config := filepath.Join(t.TempDir(), "gitconfig")
		write(t, config, "[protocol]\nallow = never\n[protocol \"file\"]\nallow = always\n[url \"file://"+folder+"\"]\n"+
			"insteadOf = https://"+path+"\ninsteadOf = https://"+strings.TrimSuffix(path, ".git")+"\n", 0o644)
		offline := append(environment, "GOPROXY=direct", "GOSUMDB=off", "GOFLAGS=-modcacherw", "GOMODCACHE="+t.TempDir(), "GIT_CONFIG_GLOBAL="+config)
		version, err := run(t, t.TempDir(), offline, "go", "list", "-m", "-f", "{{.Version}}", path+"@"+git("rev-parse", commit))
		if text := read(t, filepath.Join(folder, "bus/go.mod")); err != nil || !strings.Contains(text, "require "+path+" "+version) {
			t.Errorf("go says %s, %v; bus/go.mod is %q", version, err, text)
		}
	}
	pins("HEAD")
	for _, tag := range []string{"v0.9.0-rc.1", "v0.9.0"} {
		git("tag", tag)
		pins("HEAD")
		git("commit", "-q", "-a", "-m", "Pin")
		pins("HEAD")
	}

	git("update-ref", "refs/remotes/origin/main", "HEAD")
	git("commit", "-q", "-a", "-m", "Not merged yet")
	pins("origin/main")
	if output, err := run(t, folder, environment, "scripts/pin", "HEAD"); err == nil || !strings.Contains(output, "not on main") {
		t.Errorf("a commit that may be rebased: %v: %s", err, output)
	}
}
