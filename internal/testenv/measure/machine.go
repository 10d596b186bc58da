package measure

import (
	"fmt"
	"os"
	"runtime"
	"strings"
)

// Machine describes the cores that this process may use, such as "2 cores of AMD EPYC".
func Machine() string { return fmt.Sprintf("%d cores of %s", runtime.GOMAXPROCS(0), processor()) }

// processor returns the model of the CPU. Only Linux reports it.
func processor() string {
	info, _ := os.ReadFile("/proc/cpuinfo")
	for line := range strings.Lines(string(info)) {
		if name, model, _ := strings.Cut(line, ":"); strings.TrimSpace(name) == "model name" {
			return strings.TrimSpace(model)
		}
	}
	return "an unknown CPU"
}
