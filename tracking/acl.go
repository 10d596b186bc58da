package tracking

import "github.com/go-nearcache/nearcache/internal/wire/reply"

// aclStep is the command that shows whether the user may read the tracked keys.
const aclStep = "MGET"

// filtersPushes reports whether the server omits keys that the user may not read from its pushes, as Redis 8.10 and
// later do. On such a server, revoking a permission stops the invalidations of keys that the program still caches.
func (s Server) filtersPushes() bool { return s.Product == "redis" && reply.AtLeast(s.Version, 8, 10) }

// aclKeys returns the keys to read as a test that the ACL lets the user read everything under the prefixes. For "user:"
// they are "user:" and "user:\x00". An ACL pattern that matches the bare prefix and ends in * matches every key under
// the prefix. The second key is denied if the pattern lacks that *.
func aclKeys(prefixes []string) []string {
	var keys []string
	for _, prefix := range prefixes {
		if prefix != "" { // even "*" does not match the empty key
			keys = append(keys, prefix)
		}
		keys = append(keys, prefix+"\x00")
	}
	return keys
}

// aclRequest reads the keys of aclKeys, and fails if the ACL denies them. The keys need not exist. Any other refusal,
// such as CROSSSLOT, passes the test, because a cluster node checks the ACL before it checks the slots.
func (tc *trackingConn) aclRequest() request {
	command := append([]string{aclStep}, tc.aclKeys...)
	return request{step: aclStep, command: command, check: func(value any, err error) error {
		switch {
		case reply.IsDenied(err):
			return tc.noTracking(aclStep, err, "grant the user +mget and read access to all keys under the prefixes "+
				"(%R~prefix*): this server sends invalidations only for readable keys")
		case reply.IsRefusal(err):
			return nil
		}
		tc.avoidStoredKeys(value)
		return err
	}}
}

// avoidStoredKeys renames each test key that happens to exist, so that later heartbeats do not transfer its value.
func (tc *trackingConn) avoidStoredKeys(mgetReply any) {
	values, _ := mgetReply.([]any)
	for i := range min(len(values), len(tc.aclKeys)) {
		if _, exists := values[i].(string); exists {
			tc.aclKeys[i] += "\xff"
		}
	}
}
