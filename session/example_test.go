package session_test

import (
	"cmp"
	"context"
	"fmt"
	"log"
	"net/http"
	"net/http/httptest"
	"os"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/session"
)

// openCarts opens a client with a cache of shopping carts, on the server in REDIS_ADDR or a local Redis.
func openCarts(ctx context.Context) (*nearcache.Client, *nearcache.Cache[string]) {
	redis := rueidis.ClientOption{InitAddress: []string{cmp.Or(os.Getenv("REDIS_ADDR"), "127.0.0.1:6379")}}
	client, err := nearcache.Open(ctx, nearcache.Options{Redis: redis})
	if err != nil {
		log.Fatal(err)
	}
	carts, err := nearcache.New(client, nearcache.Config[string]{
		Name: "carts", Prefix: "example:cart:", TTL: 7 * 24 * time.Hour,
	})
	if err != nil {
		log.Fatal(err)
	}
	return client, carts
}

func Example() {
	client, carts := openCarts(context.Background())
	defer client.Close(context.Background())

	guard, err := session.New(session.Options{Clients: []*nearcache.Client{client}})
	if err != nil {
		log.Fatal(err)
	}
	mux := http.NewServeMux()
	mux.HandleFunc("POST /cart/{item}", func(w http.ResponseWriter, r *http.Request) {
		if err := carts.Set(r.Context(), "ada", r.PathValue("item")); err != nil {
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

// The token travels in a message of a queue.
// With gRPC it travels in metadata, and an interceptor makes the same two calls.
func ExampleGuard_Begin() {
	client, carts := openCarts(context.Background())
	defer client.Close(context.Background())
	guard, err := session.New(session.Options{Clients: []*nearcache.Client{client}})
	if err != nil {
		log.Fatal(err)
	}
	type job struct{ user, token string }

	// The producer writes, and adds the token to its job.
	ctx, _ := guard.Begin(context.Background(), "") // without a token it cannot fail
	if err := carts.Set(ctx, "ada", "book"); err != nil {
		log.Fatal(err)
	}
	checkout := job{user: "ada", token: guard.Token(ctx)}

	// The consumer, on any node, sees that write.
	ctx, err = guard.Begin(context.Background(), checkout.token)
	if err != nil {
		log.Fatal(err) // or deliver the job again later
	}
	fmt.Println(carts.Get(ctx, checkout.user))
	// Output: book <nil>
}
