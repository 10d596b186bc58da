package redistest

import (
	"os"
	"testing"
)

func TestReplicasGetTheShardIDOfTheirPrimary(t *testing.T) {
	config := func(replicaShard string) string {
		return "r :1@2,,shard-id=" + replicaShard + " slave p 0 0 1 connected\n" +
			"p :3@4,,shard-id=first myself,master - 0 0 1 connected 0-9\n" +
			"q :5@6,,shard-id=second master - 0 0 2 connected 10-19\n" +
			"vars currentEpoch 2 lastVoteEpoch 0\n"
	}
	s := &Server{dir: t.TempDir()}
	path := s.path(clusterConfigFile)
	if err := os.WriteFile(path, []byte(config("second")), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := s.alignShardIDs(); err != nil {
		t.Fatal(err)
	}
	if got, err := os.ReadFile(path); err != nil || string(got) != config("first") {
		t.Errorf("got %v and:\n%s", err, got)
	}
}
