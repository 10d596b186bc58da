package topology

import (
	"reflect"
	"testing"

	"github.com/go-nearcache/nearcache/internal/wire/resp"
)

func TestShardsAsSlots(t *testing.T) {
	member := func(id, role, health string) any {
		return map[string]any{"id": id, "endpoint": id, "port": int64(1), "tls-port": int64(2), "role": role, "health": health}
	}
	shards := []any{
		map[string]any{"slots": []any{int64(5), int64(9)}, "nodes": []any{member("failed", "master", "fail"), member("a", "master", "online")}},
		map[string]any{"slots": []any{}, "nodes": []any{member("empty", "master", "online")}},
		[]any{"slots", []any{int64(0), int64(4), int64(10), int64(10)}, "nodes", []any{member("c", "replica", "online"), member("b", "master", "fail")}},
	}
	for secure, port := range map[bool]string{false: ":1", true: ":2"} {
		node := func(id string) resp.Node { return resp.Node{ID: id, Address: id + port} }
		want := []resp.SlotRange{
			{First: 0, Last: 4, Primary: node("b"), Replicas: []resp.Node{node("c")}},
			{First: 5, Last: 9, Primary: node("a"), Replicas: []resp.Node{node("failed")}},
			{First: 10, Last: 10, Primary: node("b"), Replicas: []resp.Node{node("c")}},
		}
		if got, err := resp.ParseSlots(shardsAsSlots(shards, secure), "asked:1"); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("with TLS %v: %v, %v; want %v", secure, got, err, want)
		}
	}
}
