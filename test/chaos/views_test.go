package main

import (
	"strings"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache/test/chaos/internal/oracle"
)

// A run fails if it lacks any one kind of reads, even though the audit has read everything.
func TestRunNeedsReadsOfEveryView(t *testing.T) {
	for lacking, want := range map[oracle.Feature]string{
		oracle.Cache:             "",
		oracle.Derived:           "inputs of kept derived values",
		oracle.DerivedOverMirror: "read from a mirror",
		oracle.MirrorGet:         "mirror absences",
		oracle.MirrorAll:         "keys of mirror listings",
		oracle.MirrorWatch:       "final states of Watch",
	} {
		o := oracle.New(oracle.Options{Keys: 1, Nodes: 1})
		for f := oracle.Derived; f <= oracle.MirrorWatch; f++ {
			demand := oracle.Default
			if f == lacking {
				demand = oracle.Fenced
			}
			if f == lacking && f == oracle.MirrorWatch {
				continue
			}
			r := o.ReaderOf(f, 0, demand, time.Second)
			for range classCounts[mirrored] {
				r.Missing(0, oracle.Now(), oracle.Now())
				r.Value(0, 1, oracle.Now(), oracle.Now(), oracle.Local)
			}
		}
		_, err := reportViews(o.Groups(), time.Second)
		if (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("without reads of %v: %v, want %q", lacking, err, want)
		}
	}
}
