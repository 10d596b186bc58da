package dial

import (
	"bufio"
	"net"
	"strings"
	"testing"
)

// A recordingConn keeps a copy of each write.
type recordingConn struct {
	net.Conn
	writes []string
}

func (c *recordingConn) Write(b []byte) (int, error) {
	c.writes = append(c.writes, string(b))
	return len(b), nil
}

// One write fills the buffer, one has the rest of the value, and one has the end of the command.
func TestLargeValueTakesThreeWrites(t *testing.T) {
	command := []string{"$100000\r\n", strings.Repeat("0123456789", 10_000), "\r\n"}
	socket := new(recordingConn)
	buffer := bufio.NewWriterSize(&Conn{Conn: socket}, 1000)
	for _, part := range command {
		_, _ = buffer.WriteString(part) // Flush returns the error
	}
	if err := buffer.Flush(); err != nil {
		t.Fatal(err)
	}
	if strings.Join(socket.writes, "") != strings.Join(command, "") {
		t.Error("the socket got other bytes")
	}
	if len(socket.writes) != 3 {
		t.Errorf("%d writes, want 3", len(socket.writes))
	}
}
