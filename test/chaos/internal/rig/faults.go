package rig

import (
	"context"
	"fmt"
	"strconv"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

// A Heal ends a fault.
type Heal = func(context.Context) error

// Freeze stops the process of a server.
func Freeze(_ context.Context, server *redistest.Server) (Heal, error) {
	return func(context.Context) error { return server.Resume() }, server.Pause()
}

// PauseClients holds back commands for a while. what is ALL or WRITE.
func PauseClients(ctx context.Context, server *redistest.Server, length time.Duration, what string) (Heal, error) {
	// The pause ends by itself: while it lasts, nobody's UNPAUSE is heard.
	heal := func(ctx context.Context) error { return Do(ctx, server, "PING") }
	return heal, Do(ctx, server, "CLIENT", "PAUSE", strconv.FormatInt(length.Milliseconds(), 10), what)
}

// RunBusyScript starts a script that never ends by itself.
func RunBusyScript(ctx context.Context, server *redistest.Server) (Heal, error) {
	option := server.AdminOption()
	option.ForceSingleClient = true // a cluster client would choose any node
	client, err := rueidis.NewClient(option)
	if err != nil {
		return nil, err
	}
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		client.Do(ctx, client.B().Eval().Script("while true do end").Numkeys(0).Build())
	}()
	return func(ctx context.Context) error {
		defer client.Close()
		return killScript(ctx, server, ended)
	}, nil
}

// killScript ends a script, which may not have begun yet.
func killScript(ctx context.Context, server *redistest.Server, ended <-chan struct{}) error {
	tick := time.NewTicker(5 * time.Millisecond)
	defer tick.Stop()
	for {
		err := server.Command(ctx, "SCRIPT", "KILL").Error()
		select {
		case <-ended:
			return nil
		case <-ctx.Done():
			return fmt.Errorf("SCRIPT KILL: %w", err)
		case <-tick.C:
		}
	}
}
