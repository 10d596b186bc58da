// Command peakmemory runs a tool for go build -toolexec. After a run of the compiler, it appends a line to a log: the
// peak resident size in bytes, and the package.
//
//	PEAK_MEMORY_LOG=file go build -toolexec peakmemory
//
// The resource usage of the go command cannot give this figure, because it includes the linker.
package main

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"syscall"
)

func main() {
	if err := run(os.Getenv("PEAK_MEMORY_LOG"), os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "peakmemory:", err)
		os.Exit(1)
	}
}

func run(logFile string, args []string) error {
	if logFile == "" || len(args) == 0 {
		return errors.New("usage: PEAK_MEMORY_LOG=file go build -toolexec peakmemory")
	}
	tool := exec.Command(args[0], args[1:]...)
	tool.Stdout, tool.Stderr = os.Stdout, os.Stderr
	if err := tool.Run(); err != nil {
		return err
	}
	if filepath.Base(args[0]) != "compile" {
		return nil
	}
	log, err := os.OpenFile(logFile, os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o644)
	if err != nil {
		return err
	}
	_, err = fmt.Fprintln(log, peakBytes(tool.ProcessState), os.Getenv("TOOLEXEC_IMPORTPATH"))
	return errors.Join(err, log.Close())
}

func peakBytes(state *os.ProcessState) int64 {
	usage := state.SysUsage().(*syscall.Rusage)
	unit := int64(1024)
	if runtime.GOOS == "darwin" {
		unit = 1
	}
	return unit * int64(usage.Maxrss) //nolint:unconvert // Maxrss is an int32 on 32-bit systems
}
