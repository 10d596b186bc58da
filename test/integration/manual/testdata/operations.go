// This program declares the names that docs/operations.md uses, and runs its handler for a cancelled request.
// It compiles only after TestPrograms has appended the page's Go blocks.
package main

import (
	"context"
	"errors"
	"log"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"time"

	"github.com/go-nearcache/nearcache"
)

var client *nearcache.Client

func rename(ctx context.Context, id, _ string) error {
	if err := client.Invalidate(ctx, "user:"+id); !errors.Is(err, nearcache.ErrPending) {
		return err
	}
	return nil
}

func main() {
	options := nearcache.Options{Prefixes: []string{"user:"}}
	options.Redis.InitAddress = []string{"127.0.0.1:6379"}
	var err error
	if client, err = nearcache.Open(context.Background(), options); err != nil {
		log.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	response := httptest.NewRecorder()
	handleRename(response, httptest.NewRequestWithContext(ctx, http.MethodPost, "/", nil))
	if left := client.Health().Undelivered.Keys; response.Code != http.StatusNoContent || left > 0 {
		log.Fatalf("the status is %d, and %d keys are pending", response.Code, left)
	}
}
