package main

import (
	"reflect"
	"slices"
	"testing"
	"time"
)

func TestScheduleIsAFunctionOfTheSeed(t *testing.T) {
	const length = 10 * time.Minute
	rounds := schedule(single, 7, length)
	if !reflect.DeepEqual(rounds, schedule(single, 7, length)) {
		t.Error("one seed gave two schedules")
	}
	if reflect.DeepEqual(rounds, schedule(single, 8, length)) {
		t.Error("two seeds gave one schedule")
	}
	if longer := schedule(single, 7, 2*length); !reflect.DeepEqual(rounds, longer[:len(rounds)]) {
		t.Error("a longer run does not begin as a shorter one")
	}
}

func TestScheduleHasEveryFault(t *testing.T) {
	everywhere := slices.Concat(networkFaults(), serverFaults(), processFaults())
	for topology, all := range map[string][]string{
		single: everywhere,
		named:  slices.Concat(everywhere, kinds(onName), kinds(moves), kinds(onVisitor)),
	} {
		t.Run(topology, func(t *testing.T) { testScheduleHasEveryFault(t, topology, all) })
	}
}

func testScheduleHasEveryFault(t *testing.T, topology string, all []string) {
	const length = 4 * time.Minute
	count := map[string]int{}
	hit := map[int]int{}
	total := time.Duration(0)
	for _, r := range schedule(topology, 1, length) {
		total += r.Length
		for i, events := range r.Lanes {
			end := time.Duration(0)
			for _, e := range events {
				count[e.Kind]++
				hit[e.Node]++
				if e.At < end || e.At+e.Length > r.Length {
					t.Errorf("lane %d: %v begins before %v, or ends after %v", i, e, end, r.Length)
				}
				end = e.At + e.Length
				if e.Length > 4*time.Second {
					t.Errorf("%v is longer than a wire can hold back bytes", e)
				}
				faultOf(e.Kind) // exists
			}
		}
	}
	if total != length {
		t.Errorf("the rounds last for %v", total)
	}
	for _, kind := range all {
		if count[kind] == 0 {
			t.Errorf("no %q within %v", kind, length)
		}
	}
	if len(hit) != nodesOf(topology) {
		t.Errorf("hit: %v", hit)
	}
}
