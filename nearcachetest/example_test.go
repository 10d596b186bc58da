package nearcachetest_test

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"log"
	"os"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/nearcachetest"
)

// Greeter is the program under test: it gets its client from outside.
type Greeter struct{ names *nearcache.Cache[string] }

func NewGreeter(client *nearcache.Client, database map[string]string) (*Greeter, error) {
	names, err := nearcache.New(client, nearcache.Config[string]{
		Name: "names", Prefix: "name:",
		Load: func(_ context.Context, id string) (string, error) {
			name, ok := database[id]
			if !ok {
				return "", nearcache.ErrNotFound
			}
			fmt.Println("loaded", name)
			return name, nil
		},
	})
	return &Greeter{names}, err
}

func (g *Greeter) Greet(ctx context.Context, id string) string {
	name, err := g.names.Get(ctx, id)
	if err != nil {
		return err.Error()
	}
	return "Hello, " + name
}

// exampleT stands for the *testing.T that an example does not have.
type exampleT struct {
	testing.TB
	cleanups []func()
}

func (t *exampleT) Cleanup(f func())                { t.cleanups = append(t.cleanups, f) }
func (*exampleT) Context() context.Context          { return context.Background() }
func (*exampleT) Errorf(format string, args ...any) { log.Fatalf(format, args...) }
func (*exampleT) Failed() bool                      { return false }
func (*exampleT) Fatal(args ...any)                 { log.Fatal(args...) }
func (*exampleT) Fatalf(format string, args ...any) { log.Fatalf(format, args...) }
func (*exampleT) Helper()                           {}
func (*exampleT) Output() io.Writer                 { return os.Stderr }

// inTest stands for go test. Copy the body of its argument into your test function.
func inTest(test func(t testing.TB)) {
	t := new(exampleT)
	test(t)
	for _, cleanup := range slices.Backward(t.cleanups) {
		cleanup()
	}
}

// A unit test gives the program a client that needs no server.
func ExampleNewClient() {
	inTest(func(t testing.TB) {
		client := nearcachetest.NewClient(t, nearcache.Options{})
		greeter, err := NewGreeter(client, map[string]string{"1": "Ann"})
		if err != nil {
			t.Fatal(err)
		}
		fmt.Println(greeter.Greet(t.Context(), "1"))
		fmt.Println(greeter.Greet(t.Context(), "1"))
		fmt.Println(greeter.Greet(t.Context(), "2"))
	})
	// Output:
	// loaded Ann
	// Hello, Ann
	// Hello, Ann
	// nearcache: not found
}

// What is written is there for every client, as with a real server.
func ExampleRedis() {
	inTest(func(t testing.TB) {
		redis := nearcachetest.NewRedis(t)
		newNode := func() *nearcache.Tagged[string] {
			client := redis.NewClient(t, nearcache.Options{})
			stock, err := nearcache.NewTagged(client, nearcache.Config[string]{
				Name: "stock", Prefix: "stock:", TTL: time.Hour,
			},
				func(key string) []string { return []string{"fruit"} })
			if err != nil {
				t.Fatal(err)
			}
			return stock
		}
		a, b := newNode(), newNode()
		if err := a.Set(t.Context(), "apples", "ripe"); err != nil {
			t.Fatal(err)
		}
		fmt.Println(b.Get(t.Context(), "apples"))
		fmt.Println(b.Update(t.Context(), "apples", func(now string, _ bool) (string, error) {
			return "over" + now, nil
		}))
		fmt.Println(a.Get(t.Context(), "apples", nearcache.Fresh()))
		if err := a.InvalidateTag(t.Context(), "fruit"); err != nil {
			t.Fatal(err)
		}
		_, err := b.Get(t.Context(), "apples", nearcache.Fresh())
		fmt.Println(err)
	})
	// Output:
	// ripe <nil>
	// overripe <nil>
	// overripe <nil>
	// nearcache: not found
}

// Several clients on one network are several nodes.
func ExampleNewClientOn() {
	inTest(func(t testing.TB) {
		price := "10"
		network := broadcast.NewNetwork(broadcast.NetworkOptions{})
		newNode := func() *nearcache.Cache[string] {
			cache, err := nearcache.New(nearcachetest.NewClientOn(t, network, nearcache.Options{}), nearcache.Config[string]{
				Name: "prices", Prefix: "price:",
				Load: func(context.Context, string) (string, error) { return price, nil },
			})
			if err != nil {
				t.Fatal(err)
			}
			return cache
		}
		a, b := newNode(), newNode()
		nearcachetest.EventuallyCoherent(t, 30*time.Second, "apple", "10", a, b)

		price = "12"
		if err := a.Invalidate(t.Context(), "apple"); err != nil {
			t.Fatal(err)
		}
		nearcachetest.EventuallyCoherent(t, 30*time.Second, "apple", "12", a, b)
		fmt.Println("both know the new price")
	})
	// Output: both know the new price
}

// redisOption names the server in REDIS_ADDR, or a local Redis.
func redisOption() rueidis.ClientOption {
	return rueidis.ClientOption{InitAddress: []string{cmp.Or(os.Getenv("REDIS_ADDR"), "127.0.0.1:6379")}}
}

// plainClient returns a client for writes without nearcache.
func plainClient(t testing.TB) rueidis.Client {
	client, err := rueidis.NewClient(redisOption())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(client.Close)
	return client
}

// openNames opens a node whose connections go through faults.
func openNames(t testing.TB, faults *nearcachetest.Faults) (*nearcache.Client, *nearcache.Cache[string]) {
	options := nearcache.Options{Redis: redisOption()}
	options.Redis.DialCtxFn = faults.Dial
	client, err := nearcache.Open(t.Context(), options)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { client.Close(context.Background()) })
	names, err := nearcache.New(client, nearcache.Config[string]{
		Name: "names", Prefix: "example:name:", TTL: time.Hour, Codec: nearcache.String(),
	})
	if err != nil {
		t.Fatal(err)
	}
	return client, names
}

// A push that is held back while the link lives on shows what the program does with a value that is stale.
func ExampleFaults() {
	inTest(func(t testing.TB) {
		redis := plainClient(t)
		faults := nearcachetest.NewFaults(t)
		client, names := openNames(t, faults)
		set := func(name string) {
			if err := redis.Do(t.Context(), redis.B().Set().Key("example:name:1").Value(name).Build()).Error(); err != nil {
				t.Fatal(err)
			}
		}
		show := func() {
			name, err := names.Get(t.Context(), "1")
			fmt.Println(name, err)
		}

		set("Ann")
		if err := client.Fence(t.Context()); err != nil { // the push is there, and ends nothing that is read from now on
			t.Fatal(err)
		}
		show()

		faults.HoldPushes("example:name:1")
		set("Bea")
		fmt.Println("held:", faults.AwaitHeld(1)[0].Keys)
		show()

		faults.ReleasePushes()
		nearcachetest.EventuallyCoherent(t, 30*time.Second, "1", "Bea", names)
		show()
	})
	// Output:
	// Ann <nil>
	// held: [example:name:1]
	// Ann <nil>
	// Bea <nil>
}

// A link that is cut, again and again, costs no more than the bound.
func ExampleAssertNotStalerThan() {
	inTest(func(t testing.TB) {
		redis := plainClient(t)
		faults := nearcachetest.NewFaults(t)
		_, a := openNames(t, faults)
		_, b := openNames(t, faults)

		if err := a.Delete(t.Context(), "2"); err != nil { // an earlier run may have left a value
			t.Fatal(err)
		}
		staleness := nearcachetest.AssertNotStalerThan(t, nearcache.DefaultMaxStaleness, "2", a, b)
		for version := range 100 {
			if version%25 == 10 {
				faults.Cut(nearcachetest.Links)
			}
			name := "version " + strconv.Itoa(version)
			err := staleness.Write(name, func() error {
				return redis.Do(t.Context(), redis.B().Set().Key("example:name:2").Value(name).Build()).Error()
			})
			if err != nil {
				t.Fatal(err)
			}
		}
		report := staleness.Stop() // the end of the test would do the same
		fmt.Println(report.Reads > 0, report.Stale)
	})
	// Output: true 0
}

// Two nodes on one Redis come to agree, whoever wrote.
func ExampleEventuallyCoherent() {
	inTest(func(t testing.TB) {
		_, a := openNames(t, nearcachetest.NewFaults(t))
		_, b := openNames(t, nearcachetest.NewFaults(t))
		if err := a.Set(t.Context(), "1", "Ann"); err != nil {
			t.Fatal(err)
		}
		nearcachetest.EventuallyCoherent(t, 30*time.Second, "1", "Ann", a, b)
		fmt.Println("agreed")
	})
	// Output: agreed
}
