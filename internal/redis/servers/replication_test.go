package servers

import (
	"testing"

	"github.com/go-nearcache/nearcache/internal/wire/reply"
)

func TestTheSlowestReplicaCounts(t *testing.T) {
	const first = "slave0:ip=::1,port=6380,state=online,offset=70,lag=0\r\n"
	for _, c := range []struct {
		info reply.Info
		want int64
	}{
		{"connected_slaves:0\r\n", 0},
		{"connected_slaves:1\r\n" + first, 70},
		{"connected_slaves:2\r\n" + first + "slave1:ip=b,port=1,state=online,offset=14,lag=9,type=replica\r\n", 14},
		{"connected_slaves:2\r\n" + first + "slave1:ip=b,port=1,state=online,offset=99,lag=0\r\n", 70},
		{"connected_slaves:2\r\n" + first + "slave1:ip=b,port=1,state=wait_bgsave,offset=0,lag=0\r\n", 0},
		{"connected_slaves:2\r\n" + first, 0},
	} {
		if got := ackedOffset(c.info); got != c.want {
			t.Errorf("got %d, want %d, for:\n%s", got, c.want, c.info)
		}
	}
}
