package tracking

import (
	"strconv"
	"strings"

	"github.com/go-nearcache/nearcache/internal/redis/reply"
)

// aclStep is the command that shows whether the user may read the tracked keys.
const aclStep = "MGET"

// filtersPushes reports whether the server omits keys that the user may not read from its pushes, as Redis 8.10 and later do. On such
// a server, revoking a permission stops the invalidations of keys that the program still caches.
func (s Server) filtersPushes() bool {
	if s.Product != "redis" {
		return false
	}
	major, rest, _ := strings.Cut(s.Version, ".")
	minor, _, _ := strings.Cut(rest, ".")
	first, err1 := strconv.Atoi(major)
	second, err2 := strconv.Atoi(minor)
	return err1 == nil && err2 == nil && (first > 8 || first == 8 && second >= 10)
}

// aclRequest reads one key, which need not exist, under each prefix. A cluster node checks the ACL before it checks the slots.
func (tc *trackingConn) aclRequest() request {
	command := []string{aclStep}
	for _, prefix := range tc.prefixes {
		command = append(command, prefix+"nearcache:rights")
	}
	return request{step: aclStep, command: command, check: func(_ any, err error) error {
		switch {
		case reply.IsDenied(err):
			return tc.noTracking(aclStep, err, "grant the user +mget and read access to all keys under the prefixes (%R~prefix*): this server sends invalidations only for readable keys")
		case reply.IsRefusal(err):
			return nil
		}
		return err
	}}
}
