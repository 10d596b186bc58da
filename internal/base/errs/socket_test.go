package errs_test

import (
	"net"
	"os"
	"syscall"
	"testing"

	"github.com/go-nearcache/nearcache/internal/base/errs"
)

func TestSocketErrorsOfEachSystem(t *testing.T) {
	for name, test := range map[string]struct {
		number         syscall.Errno
		refused, reset bool
	}{
		"ECONNREFUSED":    {number: syscall.ECONNREFUSED, refused: true},
		"ECONNRESET":      {number: syscall.ECONNRESET, reset: true},
		"ETIMEDOUT":       {number: syscall.ETIMEDOUT},
		"WSAECONNABORTED": {number: 10053, reset: true},
		"WSAECONNRESET":   {number: 10054, reset: true},
		"WSAETIMEDOUT":    {number: 10060},
		"WSAECONNREFUSED": {number: 10061, refused: true},
	} {
		err := &net.OpError{Net: "tcp", Err: os.NewSyscallError("call", test.number)}
		if refused, reset := errs.IsRefused(err), errs.IsReset(err); refused != test.refused || reset != test.reset {
			t.Errorf("%s: IsRefused is %t, and IsReset is %t", name, refused, reset)
		}
	}
}
