package services

import (
	"context"
	"net"
	"net/http"
	"net/http/httptest"
	"sync"
	"testing"
	"time"

	"github.com/gin-gonic/gin"
	"github.com/go-chi/chi/v5"
	"github.com/gofiber/fiber/v2"

	"github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// A framework serves a service until the test ends, and returns its URL.
type framework struct {
	name  string
	serve func(*testing.T, *service) string
	// standard says that its contexts have only types of the standard library, whose values the cache can list.
	standard bool
}

var frameworks = []framework{
	{name: "gin", serve: serveGin},
	{name: "chi", serve: serveChi, standard: true},
	{name: "fasthttp", serve: serveFiber(func(c *fiber.Ctx, f features) context.Context {
		if !f.Baggage {
			c.Locals("tenant", c.Params("tenant"))
		}
		return c.Context()
	})},
	{name: "fiber", standard: true, serve: serveFiber(func(c *fiber.Ctx, f features) context.Context {
		if f.Baggage {
			return c.UserContext()
		}
		return context.WithValue(c.UserContext(), tenantKey{}, c.Params("tenant")) // points into the request's buffer
	})},
}

type tenantKey struct{}

// tenantOf finds the tenant where any of the frameworks has put it. Without a tenant, queries find no rows.
func tenantOf(ctx context.Context) string {
	for _, key := range []any{"tenant", tenantKey{}} {
		if tenant, ok := ctx.Value(key).(string); ok {
			return tenant
		}
	}
	return chi.URLParamFromCtx(ctx, "tenant")
}

func serveHTTP(t *testing.T, handler http.Handler) string {
	server := httptest.NewServer(handler)
	t.Cleanup(server.Close)
	return server.URL
}

func serveGin(t *testing.T, s *service) string {
	gin.SetMode(gin.ReleaseMode)
	router := gin.New()
	router.ContextWithFallback = true // the context ends when the client gives up
	router.POST("/:tenant/:endpoint/:id/:round", func(c *gin.Context) {
		if !s.Baggage {
			c.Set("tenant", c.Param("tenant"))
		}
		status, body := s.respond(c, c.Param)
		c.Data(status, "text/plain", body)
	})
	return serveHTTP(t, router)
}

func serveChi(t *testing.T, s *service) string {
	router := chi.NewRouter()
	router.Post("/{tenant}/{endpoint}/{id}/{round}", func(w http.ResponseWriter, r *http.Request) {
		status, body := s.respond(r.Context(), func(name string) string { return chi.URLParam(r, name) })
		w.WriteHeader(status)
		_, _ = w.Write(body)
	})
	return serveHTTP(t, router)
}

// patienceHeader says when the client gives up, because fasthttp does not notice that a client has left.
const patienceHeader = "Patience"

func serveFiber(contextOf func(*fiber.Ctx, features) context.Context) func(*testing.T, *service) string {
	return func(t *testing.T, s *service) string {
		app := fiber.New(fiber.Config{DisableStartupMessage: true})
		app.Post("/:tenant/:endpoint/:id/:round", func(c *fiber.Ctx) error {
			ctx := contextOf(c, s.features)
			if patience, _ := time.ParseDuration(c.Get(patienceHeader)); patience > 0 {
				// It is no deadline, because FailSafe may answer beyond the staleness bound shortly before one.
				impatient, cancel := context.WithCancel(ctx)
				cancel = sync.OnceFunc(cancel) // cancel reads the request, so the handler must wait for the timer's call
				defer cancel()
				defer time.AfterFunc(patience, cancel).Stop()
				ctx = impatient
			}
			status, body := s.respond(ctx, func(name string) string { return c.Params(name) })
			return c.Status(status).Send(body)
		})
		listener, err := net.Listen("tcp", "127.0.0.1:0")
		harness.Check(t, err)
		go func() { _ = app.Listener(listener) }()
		// Shutdown would race with every context that was derived from a request's.
		t.Cleanup(func() { _ = listener.Close() })
		return "http://" + listener.Addr().String()
	}
}
