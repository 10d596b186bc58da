package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"go/parser"
	"go/token"
	"os"
	"path"
	"path/filepath"
	"strings"
)

// switchVariable is the environment variable that names the fault to turn on.
const switchVariable = "NEARCACHE_PLANTED_FAULT"

// plant returns the changed and the added files, by their path from the root. They contain all faults, each behind its switch.
func plant(root string, faults []fault) (files map[string]string, err error) {
	files = map[string]string{}
	for _, f := range faults {
		if failure := f.plant(root, files); failure != nil {
			err = errors.Join(err, fmt.Errorf("the fault %q: %w: adapt it in test/simulation/planted/faults.go", f.name, failure))
		}
	}
	return files, err
}

func (f fault) plant(root string, files map[string]string) error {
	text, changed := files[f.file]
	if !changed {
		data, err := os.ReadFile(filepath.Join(root, f.file))
		if err != nil {
			return err
		}
		text = string(data)
	}
	if n := strings.Count(text, f.old); n != 1 {
		return fmt.Errorf("%s contains %q %d times, and must contain it once", f.file, f.old, n)
	}
	if !strings.Contains(f.new, "PLANTED") {
		return errors.New("its replacement does not depend on PLANTED")
	}
	replacement := strings.NewReplacer("OLD", f.old, "PLANTED", fmt.Sprintf("(plantedFault == %q)", f.name)).Replace(f.new)
	text = strings.Replace(text, f.old, replacement, 1)
	parsed, err := parser.ParseFile(token.NewFileSet(), f.file, text, parser.SkipObjectResolution)
	if err != nil {
		return err
	}
	files[f.file] = text
	files[path.Join(path.Dir(f.file), "planted.go")] = fmt.Sprintf("package %s\nimport \"os\"\nvar plantedFault = os.Getenv(%q)\n", parsed.Name, switchVariable)
	return nil
}

// writeOverlay writes the files into dir, and returns the argument of go's flag -overlay.
func writeOverlay(root, dir string, files map[string]string) (overlay string, err error) {
	replace := map[string]string{}
	for name, text := range files {
		copied := filepath.Join(dir, strings.ReplaceAll(name, "/", "_"))
		replace[filepath.Join(root, name)] = copied
		if err := os.WriteFile(copied, []byte(text), 0o600); err != nil {
			return "", err
		}
	}
	data, err := json.Marshal(struct{ Replace map[string]string }{replace})
	if err != nil {
		return "", err
	}
	overlay = filepath.Join(dir, "overlay.json")
	return overlay, os.WriteFile(overlay, data, 0o600)
}
