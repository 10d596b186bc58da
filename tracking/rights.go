package tracking

import (
	"strconv"
	"strings"

	"github.com/go-nearcache/nearcache/internal/redis/reply"
)

// rightsStep is the command that shows whether the user may read what the link follows.
const rightsStep = "MGET"

// filtersPushes reports whether the server leaves out of a push what the link's user may not read, as Redis does from 8.10 on. On
// such a server, a right that is revoked ends the announcements of keys that the program still holds.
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

// rights reads a key under each prefix. The key need not exist. A node of a cluster looks at the rights first, and only then says
// that the keys are not its own.
func (l *link) rights() question {
	command := []string{rightsStep}
	for _, prefix := range l.prefixes {
		command = append(command, prefix+"nearcache:rights")
	}
	return question{step: rightsStep, command: command, judge: func(_ any, err error) error {
		switch {
		case reply.IsDenied(err):
			return l.noTracking(rightsStep, err, "grant the user +mget and read access to all keys under the prefixes (%R~prefix*): this server sends invalidations only for readable keys")
		case reply.IsRefusal(err):
			return nil
		}
		return err
	}}
}
