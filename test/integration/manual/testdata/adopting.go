// This file declares the names that docs/adopting.md and its group in snippetPages use. It compiles only after
// TestAdopting has appended their Go blocks.
package main

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"reflect"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/embedded"
	"github.com/go-nearcache/nearcache/goredis"
)

type User struct{ Name string }

var (
	ctx          context.Context
	options      nearcache.Options
	client       *nearcache.Client
	queryUser    func(ctx context.Context, id int64) (User, error)
	publishKey   func(ctx context.Context, id int64) error
	redisOptions *redis.Options
	rdb          *redis.Client
	option       rueidis.ClientOption
	key          string
	dest         any
	query        func(dest any) error
)

func main() {}
