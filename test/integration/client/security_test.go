package client_test

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/broadcast"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/tracking"
)

// works fails the test unless a node opens, fills L1, and is told of a change.
func works(t *testing.T, server *redistest.Server, options nearcache.Options) {
	t.Helper()
	client := Open(t, options)
	cache := StringCache(t, client, NewSource(map[string]string{"loaded": "by the loader"}).Load)
	Want(t, cache, "loaded", "by the loader")
	Check(t, cache.Set(t.Context(), "k", "old"))
	Warm(t, cache, "k", "old")
	server.Do(t, "SET", Prefix+"k", "new")
	Want(t, cache, "k", "new", nearcache.Fresh())
	Warm(t, cache, "k", "new")
}

func TestTLS(t *testing.T) {
	t.Parallel()
	authority, err := redistest.NewAuthority()
	Check(t, err)
	server := redistest.Start(t, redistest.Config{TLS: &redistest.TLSConfig{Authority: authority}})
	at := func(config *tls.Config) nearcache.Options {
		options := OptionsAt(server.TLSAddr())
		options.Redis.TLSConfig = config
		return options
	}
	works(t, server, at(&tls.Config{RootCAs: authority.Pool()}))

	_, err = nearcache.Open(Bounded(t), at(&tls.Config{}))
	if _, ok := errors.AsType[*tls.CertificateVerificationError](err); !ok {
		t.Errorf("with an authority that is not trusted: %v", err)
	}
	other, err := redistest.NewAuthority()
	Check(t, err)
	_, err = nearcache.Open(Bounded(t), at(&tls.Config{RootCAs: other.Pool()}))
	Mentions(t, err, server.TLSAddr(), "certificate")
	if _, err = nearcache.Open(Bounded(t), at(nil)); err == nil {
		t.Error("a node without TLS has opened on a TLS port")
	}
}

func TestMutualTLS(t *testing.T) {
	t.Parallel()
	authority, err := redistest.NewAuthority()
	Check(t, err)
	server := redistest.Start(t, redistest.Config{Password: "right", TLS: &redistest.TLSConfig{Authority: authority, Mutual: true}})
	at := func(certificates ...tls.Certificate) nearcache.Options {
		options := OptionsAt(server.TLSAddr())
		options.Redis.Password = "right"
		options.Redis.TLSConfig = &tls.Config{RootCAs: authority.Pool(), Certificates: certificates}
		return options
	}
	mine, err := authority.Issue("node")
	Check(t, err)
	works(t, server, at(mine))

	other, err := redistest.NewAuthority()
	Check(t, err)
	foreign, err := other.Issue("stranger")
	Check(t, err)
	for name, options := range map[string]nearcache.Options{"no certificate": at(), "a stranger's": at(foreign)} {
		if _, err := nearcache.Open(Bounded(t), options); !errors.Is(err, tracking.ErrLinkDown) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestUnixSocket(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{Password: "right"})
	options := OptionsFor(server)
	var err error
	options.Redis, err = rueidis.ParseURL("unix://:right@" + server.Socket())
	Check(t, err)
	works(t, server, options)

	options.Redis.InitAddress = []string{server.Socket() + ".absent"}
	_, err = nearcache.Open(Bounded(t), options)
	Mentions(t, err, server.Socket()+".absent", "no such file")
}

func TestUserAndPassword(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{Password: "right", Users: []string{"alice on >right ~* +@all", "bob off >right ~* +@all"}})
	for _, user := range []string{"", "default", "alice"} {
		options := OptionsFor(server)
		options.Redis.Username, options.Redis.Password = user, "right"
		works(t, server, options)
	}
	for _, user := range []string{"", "default", "alice", "bob", "nobody"} {
		options := OptionsFor(server)
		options.Redis.Username, options.Redis.Password = user, "wrong"
		if _, err := nearcache.Open(Bounded(t), options); !errors.Is(err, tracking.ErrCredentials) || errors.Is(err, nearcache.ErrNoTracking) {
			t.Errorf("%q: %v", user, err)
		}
	}
}

// everything does all that a client can do with Redis, and returns the first failure. Later calls might wait for a lease that cannot be given back.
func everything(ctx context.Context, client *nearcache.Client) error {
	if err := everythingTyped(ctx, client); err != nil {
		return err
	}
	wrapped, err := client.Rueidis()
	if err != nil {
		return err
	}
	if err := wrapped.Do(ctx, wrapped.B().Set().Key(Prefix+"r").Value("v").Build()).Error(); err != nil {
		return fmt.Errorf("drop-in SET: %w", err)
	}
	if err := wrapped.DoCache(ctx, wrapped.B().Get().Key(Prefix+"r").Cache(), time.Minute).Error(); err != nil {
		return fmt.Errorf("drop-in DoCache: %w", err)
	}
	results := wrapped.DoMultiCache(ctx, rueidis.CT(wrapped.B().Get().Key(Prefix+"r").Cache(), time.Minute), rueidis.CT(wrapped.B().Get().Key(Prefix+"s").Cache(), time.Minute))
	if absent := results[1].Error(); !rueidis.IsRedisNil(absent) {
		return errors.Join(results[0].Error(), absent)
	}
	return results[0].Error()
}

// everythingTyped is everything without the drop-in client, which needs tracking.
func everythingTyped(ctx context.Context, client *nearcache.Client) error {
	config := nearcache.Config[string]{Name: "plain", Prefix: Prefix + "plain:", TTL: nearcache.DefaultTTL, Codec: nearcache.String()}
	plain, err := nearcache.New(client, config)
	if err != nil {
		return err
	}
	config.Name, config.Prefix = "loading", Prefix+"loading:"
	config.Load = func(_ context.Context, key string) (string, error) { return "loaded " + key, nil }
	config.RefreshAhead = 0.999
	config.DetachedRefresh = true
	config.NegativeTTL = time.Minute
	config.LoadTimeout = Slow
	loading, err := nearcache.New(client, config)
	if err != nil {
		return err
	}
	config.Name, config.Prefix = "storing", Prefix+"storing:"
	config.Store = func(context.Context, string, string) error { return nil }
	config.Remove = func(context.Context, string) error { return nil }
	storing, err := nearcache.New(client, config)
	if err != nil {
		return err
	}
	var failure error
	try := func(what string, call func() error) {
		if failure != nil {
			return
		}
		if err := call(); err != nil {
			failure = fmt.Errorf("%s: %w", what, err)
		}
	}
	change := func(current string, _ bool) (string, error) { return current + "+", nil }
	for _, cache := range []*nearcache.Cache[string]{plain, loading, storing} {
		name := cache.Name()
		try(name+" Set", func() error { return cache.Set(ctx, "k", "v") })
		try(name+" SetMany", func() error { return cache.SetMany(ctx, map[string]string{"a": "1", "b": "2", "short": "3"}) })
		try(name+" Get", func() error { return errorOf(cache.Get(ctx, "k")) })
		try(name+" Get Fresh", func() error { return errorOf(cache.Get(ctx, "a", nearcache.Fresh())) })
		try(name+" GetMany", func() error { return errorOf(cache.GetMany(ctx, []string{"a", "b", "c", "d"})) })
		// For several keys, a refused MGET falls back on GET.
		try(name+" GetMany of one", func() error { return errorOf(cache.GetMany(ctx, []string{"unread"})) })
		try(name+" Update", func() error { return errorOf(cache.Update(ctx, "k", change)) })
		try(name+" Update of nothing", func() error { return errorOf(cache.Update(ctx, "new", change)) })
		try(name+" Touch", func() error { return cache.Touch(ctx, "k") })
		try(name+" Warm", func() error { return cache.Warm(ctx, slices.Values([]string{"a", "b", "e"}), nearcache.BulkOptions{}) })
		try(name+" Explain", func() error { return cache.Explain(ctx, "k").Remote.Err })
		try(name+" Delete", func() error { return cache.Delete(ctx, "k") })
		try(name+" DeleteMany", func() error { return cache.DeleteMany(ctx, []string{"a", "b"}) })
		try(name+" Clear", func() error { return errorOf(cache.Clear(ctx, nearcache.BulkOptions{})) })
	}
	try("Fence", func() error { return client.Fence(ctx) })
	try("Flush", func() error { return client.Flush(ctx) })
	return failure
}

func errorOf[V any](_ V, err error) error { return err }

// textBlock returns the first text block of a section of the manual.
func textBlock(t *testing.T, page, section string) string {
	t.Helper()
	content, err := os.ReadFile(root + "/docs/" + page)
	Check(t, err)
	_, block, _ := strings.Cut(string(content), "# "+section+"\n")
	_, block, found := strings.Cut(block, "```text\n")
	if !found {
		t.Fatalf("%s has no text block under %q", page, section)
	}
	block, _, _ = strings.Cut(block, "```")
	return block
}

// redis-cli executes each line of its input, so a command that the page wraps would create a user with too few permissions.
func TestTheManualsACLCommandCanBePasted(t *testing.T) {
	t.Parallel()
	command := textBlock(t, "servers.md", "ACL permissions")
	program, err := exec.LookPath("redis-cli")
	if err != nil {
		program = "valkey-cli"
	}
	server := redistest.Start(t, redistest.Config{})
	host, port, err := net.SplitHostPort(server.Addr())
	Check(t, err)
	cli := exec.CommandContext(Bounded(t), program, "-h", host, "-p", port)
	cli.Stdin = strings.NewReader(strings.Replace(command, "~user:*", "~"+Prefix+"*", 1))
	if output, err := cli.CombinedOutput(); err != nil || string(output) != "OK\n" {
		t.Fatalf("%s answers %q, %v", program, output, err)
	}

	options := OptionsFor(server)
	options.Redis.Username, options.Redis.Password, options.RemoteTimeout = "node", "password", Slow
	options.Canary, options.Verify = 50*time.Millisecond, nearcache.Verify{SampleRate: 1, MaxPerSecond: 1000}
	Check(t, everything(Bounded(t), Open(t, options)))
	needed, optional := Rights(t)
	for _, right := range slices.Concat(needed, optional) {
		if right != "+client|setinfo" && !slices.Contains(strings.Fields(command), right) { // older servers would reject the command
			t.Errorf("the command lacks %s", right)
		}
	}
}

// The user of the manual's command gets the additions for a bus on Redis Pub/Sub.
func TestTheManualsACLSufficesForAReloader(t *testing.T) {
	t.Parallel()
	additions := textBlock(t, "servers.md", "Permissions for Pub/Sub")
	server := redistest.Start(t, redistest.Config{})
	server.Do(t, strings.Fields(textBlock(t, "servers.md", "ACL permissions")+" "+additions)...)
	redis := OptionsFor(server).Redis
	redis.Username, redis.Password = "node", "password"
	transport, err := broadcast.NewRedisPubSub(broadcast.RedisOptions{Client: redis})
	Check(t, err)
	bus, err := broadcast.New(broadcast.Options{Transport: transport})
	Check(t, err)
	defer func() { Check(t, bus.Close(Bounded(t))) }()
	var version atomic.Int64
	config, err := broadcast.NewReloader(Bounded(t), bus, broadcast.ReloaderOptions[int64]{
		Topic: "config", Load: func(context.Context) (int64, error) { return version.Load(), nil },
	})
	Check(t, err)
	version.Store(1)
	Check(t, bus.Publish(Bounded(t), broadcast.Message{Topic: "config"}))
	Eventually(t, "the node reloads", func() bool { return config.Value() == 1 })
}

// The user of the manual's command loses +client|tracking, and gets the additions for RequireBus on Redis Streams.
func TestTheManualsACLSufficesForRequireBus(t *testing.T) {
	t.Parallel()
	usual := strings.NewReplacer("~user:*", "~"+Prefix+"*", "+client|tracking ", "").Replace(textBlock(t, "servers.md", "ACL permissions"))
	command := strings.Fields(usual + textBlock(t, "servers.md", "Permissions for Streams"))
	for name, start := range map[string]func(*testing.T) *redistest.Server{
		"one server": func(t *testing.T) *redistest.Server { return redistest.Start(t, redistest.Config{}) },
		"cluster": func(t *testing.T) *redistest.Server {
			node, err := redistest.RunLoneNode(t.Context())
			Check(t, err)
			t.Cleanup(func() { Check(t, node.Close()) })
			return node
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			server := start(t)
			server.Do(t, command...)
			open := func() *nearcache.Client {
				options := OptionsAt(server.Addr())
				options.Redis.Username, options.Redis.Password = "node", "password"
				transport, err := broadcast.NewRedisStreams(broadcast.RedisStreamsOptions{RedisOptions: broadcast.RedisOptions{Client: options.Redis}})
				Check(t, err)
				options.Bus, err = broadcast.New(broadcast.Options{Transport: transport})
				Check(t, err)
				t.Cleanup(func() { Check(t, options.Bus.Close(context.Background())) })
				options.Tracking, options.MaxStaleness = nearcache.RequireBus, Lenient
				return Open(t, options)
			}
			writer, reader := open(), open()
			Check(t, everythingTyped(Bounded(t), writer))
			writes, reads := StringCache(t, writer, nil), StringCache(t, reader, nil)
			for _, value := range []string{"old", "new"} {
				Check(t, writes.Set(t.Context(), "k", value))
				Fence(t, reader)
				Want(t, reads, "k", value)
				Warm(t, reads, "k", value)
			}
			log := server.Do(t, "ACL", "LOG", "100")
			entries, err := log.ToArray()
			Check(t, err)
			for _, message := range entries {
				entry, _ := message.AsStrMap() // also with fields that are no strings
				if object := entry["object"]; object != "client|setinfo" && (object != "client" || server.Version().AtLeast(7, 0)) {
					t.Errorf("refused: %v", entry)
				}
			}
		})
	}
}

func TestLeastRights(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	needed, optional := Rights(t)
	if !server.Version().AtLeast(7, 2) {
		optional = slices.DeleteFunc(optional, func(right string) bool { return right == "+client|setinfo" })
	}
	const keys = "~" + Prefix + "*"
	asLeast := func(t *testing.T, server *redistest.Server, rights []string, keys string) nearcache.Options {
		options := AsLeast(t, server, rights, keys)
		options.RemoteTimeout = Slow
		return options
	}

	t.Run("suffice", func(t *testing.T) {
		t.Parallel()
		Check(t, everything(Bounded(t), Open(t, asLeast(t, server, needed, keys))))
	})
	t.Run("and leave nothing in the log with those that may be left out", func(t *testing.T) {
		t.Parallel()
		server := redistest.Start(t, redistest.Config{})
		client := Open(t, asLeast(t, server, slices.Concat(needed, optional), keys))
		Check(t, everything(Bounded(t), client))
		pings := Calls(t, server, "ping")
		Eventually(t, "idle connections have been looked after", func() bool { return Calls(t, server, "ping") > pings })
		lag := func() bool { return client.Stats().Link.CanaryLag > 0 }
		Eventually(t, "a canary has come back", lag)
		log := server.Do(t, "ACL", "LOG")
		entries, err := log.ToArray()
		Check(t, err)
		for _, message := range entries {
			entry, _ := message.AsStrMap() // also with fields that are no strings
			if object := entry["object"]; object != "client" || server.Version().AtLeast(7, 0) {
				t.Errorf("refused: %v", entry)
			} // Redis 6.2 does not know CLIENT SETINFO, and takes it for forbidden
		}
	})
	for _, right := range needed {
		t.Run("without "+right, func(t *testing.T) {
			t.Parallel()
			server := redistest.Start(t, redistest.Config{})
			rest := slices.DeleteFunc(slices.Clone(needed), func(r string) bool { return r == right })
			named := strings.TrimPrefix(right, "+")
			if !server.Version().AtLeast(7, 0) {
				named, _, _ = strings.Cut(named, "|") // it does not say more
			}
			client, err := nearcache.Open(Bounded(t), asLeast(t, server, rest, keys))
			if err == nil {
				err = everything(Bounded(t), client)
				if left := client.Close(Bounded(t)); left != nil { // deletions that Redis has refused
					Mentions(t, left, "NOPERM", "still pending")
				}
			}
			Mentions(t, err, named)
		})
	}
	t.Run("on other keys", func(t *testing.T) {
		t.Parallel()
		client := Open(t, asLeast(t, redistest.Start(t, redistest.Config{}), needed, "~other:*"))
		Mentions(t, everything(Bounded(t), client), "key")
		Mentions(t, client.Invalidate(Bounded(t), Prefix+"k"), "NOPERM")
		CloseForbidden(t, client)
	})
}

// Credentials that have an end are replaced on connections that stay.
func TestCredentialsAreRotatedWithoutAFlush(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{Users: []string{"node on >first ~* +@all"}})
	n := &Network{Server: server, Proxy: StartProxy(t, server)}
	options := OptionsFor(n.Proxy)
	options.MaxStaleness = Endless
	var password atomic.Pointer[string]
	first, second := "first", "second"
	password.Store(&first)
	const life = 300 * time.Millisecond
	options.Redis.AuthCredentialsFn = func(rueidis.AuthCredentialsContext) (rueidis.AuthCredentials, error) {
		return rueidis.AuthCredentials{Username: "node", Password: *password.Load(), RefreshAfter: time.Now().Add(life)}, nil
	}
	n.Client = Open(t, options)
	n.Cache = StringCache(t, n.Client, nil)
	n.Write(t, "old")
	Warm(t, n.Cache, "k", "old")
	epoch, hits := n.Client.Stats().Link.Epoch, StatsOf(n.Client).LocalHits

	server.Do(t, "ACL", "SETUSER", "node", ">second")
	password.Store(&second)
	renewed := func(r Request) bool { return r.Link && r.Is("AUTH", "node", second) }
	Eventually(t, "the link has been given the new password", func() bool {
		Want(t, n.Cache, "k", "old") // from L1 throughout
		return len(n.Proxy.Requests(renewed)) >= 2
	})
	server.Do(t, "ACL", "SETUSER", "node", "<first")
	Want(t, n.Cache, "k", "old", nearcache.Fresh()) // after two more answers of the link
	if stats := n.Client.Stats(); stats.Link.Epoch != epoch || stats.Link.Reconnects != 0 || stats.Caches["test"].RemoteHits > 2 {
		t.Errorf("the rotation has cost L1: %+v", stats)
	}
	if StatsOf(n.Client).LocalHits <= hits {
		t.Error("nothing was served from L1")
	}
	n.Write(t, "new")
	Want(t, n.Cache, "k", "new", nearcache.Fresh())
}

// A server or a proxy that does not know a command repeats its arguments, the password among them.
func TestSecretsStayInside(t *testing.T) {
	t.Parallel()
	const right, wrong = "correct-horse-battery", "staple-incorrect"
	server := redistest.Start(t, redistest.Config{Password: right, Users: []string{"node on >" + right + " ~* +@all"}})
	for _, test := range []struct {
		name  string
		login func(*rueidis.ClientOption, string)
	}{
		{"Password", func(o *rueidis.ClientOption, password string) { o.Password = password }},
		{"Username and Password", func(o *rueidis.ClientOption, password string) { o.Username, o.Password = "node", password }},
		{"AuthCredentialsFn", func(o *rueidis.ClientOption, password string) {
			o.AuthCredentialsFn = func(rueidis.AuthCredentialsContext) (rueidis.AuthCredentials, error) {
				return rueidis.AuthCredentials{Username: "node", Password: password, RefreshAfter: time.Now().Add(200 * time.Millisecond)}, nil
			}
		}},
	} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			book := new(Logbook)
			var told []string
			tell := func(what any) {
				encoded, err := json.Marshal(what)
				Check(t, err)
				told = append(told, fmt.Sprintf("%v %+v %#v %s", what, what, what, encoded))
			}
			tellError := func(err error) {
				for err != nil {
					told = append(told, fmt.Sprintf("%v %+v", err, err))
					if joined, ok := err.(interface{ Unwrap() []error }); ok {
						for _, e := range joined.Unwrap() {
							told = append(told, fmt.Sprintf("%v %+v", e, e))
						}
					}
					err = errors.Unwrap(err)
				}
			}
			p := StartProxy(t, server)
			options := OptionsFor(p)
			options.Logger = book.Logger()

			// Wrong, and then right on a way that takes it for something else.
			test.login(&options.Redis, wrong)
			_, err := nearcache.Open(Bounded(t), options)
			if !errors.Is(err, tracking.ErrCredentials) {
				t.Errorf("%v", err)
			}
			tellError(err)
			unknown := func(args []string) ([]string, bool) {
				if (Request{Args: args}).Is("HELLO") || (Request{Args: args}).Is("AUTH") {
					args = append([]string{"NOSUCHCOMMAND"}, args[1:]...)
				}
				return args, true
			}
			refused := func(text string) bool { // some servers say no to whoever has not logged in before they look at the command
				return strings.Contains(text, "NOSUCHCOMMAND") || strings.Contains(text, "NOAUTH")
			}
			test.login(&options.Redis, right)
			p.SetIntercept(unknown)
			_, err = nearcache.Open(Bounded(t), options)
			if err == nil || !refused(err.Error()) {
				t.Errorf("behind a proxy that does not know HELLO: %v", err)
			}
			tellError(err)

			p.SetIntercept(nil)
			options.RemoteTimeout = time.Second // calls are retried until then
			client := Open(t, options)
			cache := StringCache(t, client, nil)
			loading := NewCache(t, client, nearcache.Config[string]{Name: "loading", Prefix: Prefix + "l:", Codec: nearcache.String(),
				Load: func(context.Context, string) (string, error) { return "loaded", nil }})
			look := func() {
				_, err := cache.Get(t.Context(), "k")
				tellError(err)
				_, err = cache.GetMany(t.Context(), []string{"k", "l"})
				tellError(err)
				_, err = loading.Get(t.Context(), "k")
				tellError(err)
				tellError(cache.Set(t.Context(), "k", "v"))
				tellError(cache.SetMany(t.Context(), map[string]string{"k": "v", "l": "w"}))
				tellError(cache.DeleteMany(t.Context(), []string{"k", "l"}))
				tellError(cache.Touch(t.Context(), "k"))
				_, err = cache.Clear(t.Context(), nearcache.BulkOptions{})
				tellError(err)
				tellError(client.Fence(t.Context()))
				explanation := cache.Explain(t.Context(), "k")
				tellError(explanation.Remote.Err)
				told = append(told, explanation.String(), fmt.Sprintf("%+v", explanation))
				tell(client.Health())
				tell(client.Stats())
				recorder := httptest.NewRecorder()
				client.HealthHandler().ServeHTTP(recorder, httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/", nil))
				told = append(told, recorder.Body.String())
			}
			look()
			p.SetIntercept(unknown)
			p.Cut(func(bool) bool { return true })
			AwaitDown(t, client)
			Eventually(t, "the server's answer is the reason", func() bool {
				look()
				return refused(client.Health().Reason)
			})
			p.SetIntercept(nil)
			AwaitReady(t, client)
			CloseNode(t, client)
			book.Messages(t, right, wrong)
			for _, text := range told {
				for _, secret := range []string{right, wrong} {
					if strings.Contains(text, secret) {
						t.Errorf("a secret is out: %s", text)
					}
				}
			}
		})
	}
}
