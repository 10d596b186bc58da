package main

import "testing"

func TestOnlyADropInAndItsPlainClientWriteTheSameKeys(t *testing.T) {
	replaces := func(a, b *drillClient) bool { return a.dropIn && a.plain == b.name }
	all := soundOutcomes()
	for i, a := range all {
		for _, b := range all[:i] {
			want := a.Phase == b.Phase && (replaces(a.client, b.client) || replaces(b.client, a.client))
			if got := a.client.writePrefix(a.Phase) == b.client.writePrefix(b.Phase); got != want {
				t.Errorf("%s/%s and %s/%s share their keys: %v, want %v", a.Client, a.Phase, b.Client, b.Phase, got, want)
			}
		}
	}
}
