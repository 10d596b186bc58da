package conn

import (
	"context"

	"github.com/redis/rueidis"
)

// Identify makes a connection as an option says, asks who is there, and closes it.
func Identify(ctx context.Context, option rueidis.ClientOption) (ID, error) {
	c, err := reach(ctx, &option)
	if c == nil {
		return ID{}, err
	}
	defer c.Close()
	return c.server, err
}
