package main

import (
	"fmt"
	"os"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache/internal/testenv/leakcheck"
	"github.com/go-nearcache/nearcache/test/chaos/internal/oracle"
	"github.com/go-nearcache/nearcache/test/chaos/internal/rig"
)

func TestMain(m *testing.M) {
	remoteTimeout = 1500 * time.Millisecond // five nodes under the race detector are slow, and the machine may be busy
	if os.Getenv(crashVariable) != "" {
		if err := beCrash(); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		return
	}
	if os.Getenv(childVariable) != "" {
		if err := beChild(); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		return
	}
	leakcheck.Main(m)
}

func TestClocksOfProcessesAgree(t *testing.T) {
	first, uncertainty, err := clockOffset()
	if err != nil {
		t.Fatal(err)
	}
	second, uncertainty2, err := clockOffset()
	if err != nil {
		t.Fatal(err)
	}
	if difference := (first - second).Abs(); difference > uncertainty+uncertainty2 {
		t.Errorf("the clocks are apart by %v, and by %v a moment later: more than %v", first, second, uncertainty+uncertainty2)
	}
}

func TestItems(t *testing.T) {
	for key := range keyCount {
		if c := classOf(key); key < c.first() || key >= c.first()+classCounts[c] {
			t.Fatalf("key %d is %v", key, c)
		}
		i, err := rig.Decode(rig.Encode(key, uint64(key)*3))
		if err != nil || i.Key != key || i.Version != uint64(key)*3 {
			t.Fatalf("%+v, %v", i, err)
		}
	}
	for _, wrong := range []string{"", "1", "1 2", "1 2 ", "x 2 " + string(make([]byte, 32)), "1 x " + string(make([]byte, 32)), "\x00nearcache\x00lease"} {
		if i, err := rig.Decode([]byte(wrong)); err == nil {
			t.Errorf("%q is %+v", wrong, i)
		}
	}
}

func TestRecords(t *testing.T) {
	for _, want := range []record{
		{Demand: oracle.Fenced, Feature: oracle.MirrorWatch, Tier: oracle.Remote, Key: 3000, Version: 1 << 60, Began: 1, Ended: 1 << 62, Bound: time.Hour, NotBefore: 7},
		{Version: foreignVersion, Began: -5},
		{Done: true},
	} {
		encoded := want.encode(nil)
		var got record
		got.decode(encoded)
		if len(encoded) != recordSize || got != want {
			t.Errorf("%+v in %d bytes became %+v", want, len(encoded), got)
		}
	}
}
