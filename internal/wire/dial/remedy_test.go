package dial

import (
	"net"
	"os"
	"syscall"
	"testing"
)

func TestResetGetsTheAdviceForAHangUp(t *testing.T) {
	for system, reset := range map[string]syscall.Errno{"this system": syscall.ECONNRESET, "Windows": 10054} {
		err := &net.OpError{Op: "read", Net: "tcp", Err: os.NewSyscallError("read", reset)}
		if remedy := Remedy(err); remedy != HangUpAdvice {
			t.Errorf("on %s, the remedy is %q", system, remedy)
		}
	}
}
