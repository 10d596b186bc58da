package redistest

import (
	"fmt"
	"net"
	"regexp"
)

// AsValkey returns a connection on which HELLO names a version of Valkey.
func AsValkey(conn net.Conn, version string) net.Conn { return asValkey{conn, version} }

type asValkey struct {
	net.Conn
	version string
}

var productAndVersion = regexp.MustCompile(`\$\d\r\n\w+\r\n\$7\r\nversion\r\n\$\d+\r\n[\d.]+`)

func (c asValkey) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	shorter := fmt.Appendf(nil, "+valkey\r\n+version\r\n+%s", c.version)
	return copy(b, productAndVersion.ReplaceAll(b[:n], shorter)), err
}
