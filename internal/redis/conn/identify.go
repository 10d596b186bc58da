package conn

import (
	"context"

	"github.com/redis/rueidis"
)

// Identify opens a connection, identifies the server, and closes the connection.
func Identify(ctx context.Context, option rueidis.ClientOption) (ID, error) {
	option = ShareCredentials(option, Renewal{})
	c, err := dialAndIdentify(ctx, &option)
	if c == nil {
		return ID{}, err
	}
	defer c.Close()
	return c.server, err
}
