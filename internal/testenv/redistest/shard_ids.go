package redistest

import (
	"errors"
	"io/fs"
	"os"
	"regexp"
	"strings"
)

const clusterConfigFile = "nodes.conf"

// nodeLine captures a node's ID, its shard ID and its primary's ID from a line of the cluster's configuration file.
var nodeLine = regexp.MustCompile(`(?m)^(\w+) \S*(shard-id=\w+)\S* \S+ (\S+)`)

// alignShardIDs gives each replica the shard ID of its primary. A node of a young cluster may have saved different IDs,
// and Valkey 8.1.1 then crashes at its next start (valkey#2171).
func (s *Server) alignShardIDs() error {
	path := s.path(clusterConfigFile)
	config, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	shards := make(map[string]string)
	for _, node := range nodeLine.FindAllStringSubmatch(string(config), -1) {
		shards[node[1]] = node[2]
	}
	aligned := nodeLine.ReplaceAllStringFunc(string(config), func(line string) string {
		node := nodeLine.FindStringSubmatch(line)
		if shard, isReplica := shards[node[3]]; isReplica {
			return strings.Replace(line, node[2], shard, 1)
		}
		return line
	})
	return os.WriteFile(path, []byte(aligned), 0o600)
}
