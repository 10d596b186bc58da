package goredis_test

import (
	"strings"
	"testing"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearcache/nearcache/goredis"
)

func TestNilClientIsAnError(t *testing.T) {
	t.Parallel()
	for _, rdb := range []redis.UniversalClient{nil, (*redis.Client)(nil), (*redis.ClusterClient)(nil), (*redis.Ring)(nil)} {
		_, ofOptions := goredis.Options(rdb)
		_, ofAttach := goredis.Attach(t.Context(), rdb, "user:")
		_, ofAttachTo := goredis.AttachTo(nil, rdb)
		for _, err := range []error{ofOptions, ofAttach, ofAttachTo} {
			if err == nil || !strings.Contains(err.Error(), "go-redis client is nil") {
				t.Errorf("%T: %v", rdb, err)
			}
		}
	}
}
