package main

// The bus suite uses this file too. Its name begins with "shop" so that scripts/bench-against always copies it.

import (
	"errors"
	"os"
	"runtime/pprof"
)

// profileCPU writes a CPU profile to path until stop is called. It does nothing if path is empty.
func profileCPU(path string) (stop func(), err error) {
	if path == "" {
		return func() {}, nil
	}
	file, err := os.Create(path)
	if err != nil {
		return nil, err
	}
	if err := pprof.StartCPUProfile(file); err != nil {
		return nil, errors.Join(err, file.Close())
	}
	return func() {
		pprof.StopCPUProfile()
		_ = file.Close()
	}, nil
}
