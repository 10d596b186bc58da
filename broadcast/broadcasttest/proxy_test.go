package broadcasttest_test

import (
	"net"
	"testing"

	"github.com/go-nearcache/nearcache/broadcast/broadcasttest"
	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
)

func TestProxyEndsConnections(t *testing.T) {
	broker, err := net.Listen("tcp", "127.0.0.1:0")
	testutil.Check(t, err)
	defer broker.Close()
	proxy := broadcasttest.NewProxy(t, broker.Addr().String())

	for _, end := range []func(){proxy.Break, proxy.Close} { // a new connection works after Break
		client, err := proxy.Dial(t.Context(), new(net.Dialer))
		testutil.Check(t, err)
		defer client.Close()
		server, err := broker.Accept()
		testutil.Check(t, err)
		defer server.Close()
		buffer := []byte{1}
		_, err = server.Write(buffer)
		testutil.Check(t, err)
		_, err = client.Read(buffer)
		testutil.Check(t, err)

		end()
		if _, err := client.Read(buffer); err == nil {
			t.Error("the connection still delivers bytes")
		}
	}
}
