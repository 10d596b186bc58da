package tracking_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/tracking"
)

// printer is a handler that shows what it is told. A cache would forget the key, or everything, instead.
type printer struct{}

func (printer) Live(time.Time)        { fmt.Println("live: what is read from now on may be kept") }
func (printer) Invalidate(key string) { fmt.Printf("changed: %q\n", key) }
func (printer) Flush()                { fmt.Println("anything may have changed") }
func (printer) Confirm(time.Time)     {} // comes with every heartbeat
func (printer) Lost(error)            { fmt.Println("lost: nothing may be served") }

// redisOption names the server in REDIS_ADDR, or a local Redis.
func redisOption() rueidis.ClientOption {
	return rueidis.ClientOption{InitAddress: []string{cmp.Or(os.Getenv("REDIS_ADDR"), "127.0.0.1:6379")}}
}

// A tracker reports the keys that change under its prefixes.
func Example() {
	ctx := context.Background()
	tracker, err := tracking.Open(ctx, tracking.Options{
		Redis:    redisOption(),
		Prefixes: []string{"example:user:", "example:product:"},
		Handler:  printer{},
	})
	if err != nil {
		log.Fatal(err)
	}
	defer tracker.Close(ctx)

	// The writer could be any program, in any language.
	writer, err := rueidis.NewClient(redisOption())
	if err != nil {
		log.Fatal(err)
	}
	defer writer.Close()
	for _, command := range []rueidis.Completed{
		writer.B().Set().Key("example:user:42").Value("Ada").Build(),
		writer.B().Set().Key("example:session:7").Value("not tracked").Ex(time.Minute).Build(),
		writer.B().Hset().Key("example:product:9").FieldValue().FieldValue("price", "12").Build(),
		writer.B().Del().Key("example:user:42").Build(),
		writer.B().Del().Key("example:product:9").Build(),
	} {
		if err := writer.Do(ctx, command).Error(); err != nil {
			log.Fatal(err)
		}
	}
	// When Fence returns, the handler has seen every write that was acknowledged before the call.
	if err := tracker.Fence(ctx); err != nil {
		log.Fatal(err)
	}

	// Output:
	// live: what is read from now on may be kept
	// changed: "example:user:42"
	// changed: "example:product:9"
	// changed: "example:user:42"
	// changed: "example:product:9"
	// lost: nothing may be served
}

// A probe at start-up shows whether invalidations arrive, through every proxy and under the user's ACL.
func ExampleProbe() {
	err := tracking.Probe(context.Background(), redisOption(), "example:probe:")
	if failure, ok := errors.AsType[*tracking.LinkError](err); ok {
		fmt.Printf("%s failed: %s\n", failure.Step, failure.Advice)
	}
	fmt.Println(err)

	// Output:
	// <nil>
}
