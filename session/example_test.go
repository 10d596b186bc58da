package session_test

import (
	"context"
	"fmt"
	"log"
	"net/http"
	"net/http/httptest"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/session"
)

// openCarts starts a Redis server, and opens a client with a cache of shopping carts.
func openCarts(ctx context.Context) (_ *nearcache.Client, _ *nearcache.Cache[[]string], stop func()) {
	server, err := redistest.Run(ctx, redistest.Config{})
	if err != nil {
		log.Fatal(err)
	}
	client, err := nearcache.Open(ctx, nearcache.Options{Redis: server.ClientOption(), Prefixes: []string{"cart:"}, RemoteTimeout: 30 * time.Second})
	if err != nil {
		log.Fatal(err)
	}
	carts, err := nearcache.New(client, nearcache.Config[[]string]{Name: "carts", Prefix: "cart:"})
	if err != nil {
		log.Fatal(err)
	}
	return client, carts, func() {
		_ = client.Close(ctx)
		_ = server.Close()
	}
}

func Example() {
	client, carts, stop := openCarts(context.Background())
	defer stop()

	guard, err := session.New(session.Options{Clients: []*nearcache.Client{client}})
	if err != nil {
		log.Fatal(err)
	}
	mux := http.NewServeMux()
	mux.HandleFunc("POST /cart/{item}", func(w http.ResponseWriter, r *http.Request) {
		if err := carts.Set(r.Context(), "ada", []string{r.PathValue("item")}); err != nil {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
			return
		}
		http.Redirect(w, r, "/cart", http.StatusSeeOther) // any node that gets the cookie shows the new cart
	})
	handler := guard.Middleware(mux)

	response := httptest.NewRecorder()
	handler.ServeHTTP(response, httptest.NewRequest(http.MethodPost, "/cart/book", nil))
	fmt.Println(response.Header().Get("Set-Cookie"))
	// Output: nearcache_wrote=1000; Path=/; Max-Age=2; HttpOnly; SameSite=Lax
}

// The token travels in a message of a queue. With gRPC it travels in metadata, and an interceptor makes the same two calls.
func ExampleGuard_Begin() {
	client, carts, stop := openCarts(context.Background())
	defer stop()
	guard, err := session.New(session.Options{Clients: []*nearcache.Client{client}})
	if err != nil {
		log.Fatal(err)
	}
	type job struct{ user, token string }

	// The producer writes, and adds the token to its job.
	ctx, _ := guard.Begin(context.Background(), "") // without a token it cannot fail
	if err := carts.Set(ctx, "ada", []string{"book"}); err != nil {
		log.Fatal(err)
	}
	checkout := job{user: "ada", token: guard.Token(ctx)}

	// The consumer, on any node, sees that write.
	ctx, err = guard.Begin(context.Background(), checkout.token)
	if err != nil {
		log.Fatal(err) // or deliver the job again later
	}
	fmt.Println(carts.Get(ctx, checkout.user))
	// Output: [book] <nil>
}
