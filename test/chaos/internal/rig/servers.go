package rig

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

// Loopback is the host of all servers.
const Loopback = "127.0.0.1"

// Do sends a command as the administrator.
func Do(ctx context.Context, s *redistest.Server, command ...string) error {
	err := s.Command(ctx, command...).Error()
	if err != nil && !rueidis.IsRedisNil(err) {
		return fmt.Errorf("command %q: %w", command, err)
	}
	return nil
}

// Everywhere is Do on several servers.
func Everywhere(ctx context.Context, servers []*redistest.Server, command ...string) (err error) {
	for _, s := range servers {
		err = errors.Join(err, Do(ctx, s, command...))
	}
	return err
}

// KillClients cuts the connections of a server's clients whose flags hold a letter, or of all. There may be hundreds, so all go by one command.
func KillClients(ctx context.Context, server *redistest.Server, flag string) error {
	if flag == "" {
		return Do(ctx, server, "CLIENT", "KILL", "TYPE", "normal")
	}
	list, err := server.Command(ctx, "CLIENT", "LIST", "TYPE", "normal").ToString()
	if err != nil {
		return fmt.Errorf("CLIENT LIST: %w", err)
	}
	for line := range strings.Lines(strings.TrimPrefix(list, "txt:")) {
		var id, flags string
		for field := range strings.FieldsSeq(line) {
			switch name, value, _ := strings.Cut(field, "="); name {
			case "id":
				id = value
			case "flags":
				flags = value
			}
		}
		if strings.Contains(flags, flag) {
			// It may have gone meanwhile.
			if _, err := server.Command(ctx, "CLIENT", "KILL", "ID", id).AsInt64(); err != nil {
				return fmt.Errorf("CLIENT KILL: %w", err)
			}
		}
	}
	return nil
}

// AwaitReplicated waits until each replica of a primary has everything that was written before the call. Nobody writes but those who write beats.
func AwaitReplicated(ctx context.Context, primary *redistest.Server) error {
	tick := time.NewTicker(5 * time.Millisecond)
	defer tick.Stop()
	everything := int64(-1)
	for {
		info, err := primary.Command(ctx, "INFO", "replication").ToString()
		if err != nil {
			return fmt.Errorf("INFO: %w", err)
		}
		if everything < 0 {
			if everything, err = strconv.ParseInt(redistest.InfoField(info, "master_repl_offset"), 10, 64); err != nil {
				return fmt.Errorf("INFO: %w", err)
			}
		}
		if replicatedTo(info) >= everything {
			return nil
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return fmt.Errorf("no replica has everything up to %d: %q: %w", everything, info, context.Cause(ctx))
		}
	}
}

// replicatedTo returns how far the replica has come that is furthest behind; -1 if there is none, or one is not online.
func replicatedTo(info string) int64 {
	least := int64(-1)
	for i := 0; ; i++ {
		replica := redistest.InfoField(info, fmt.Sprint("slave", i))
		if replica == "" {
			return least
		}
		_, rest, _ := strings.Cut(replica, "offset=")
		offset, err := strconv.ParseInt(strings.Split(rest, ",")[0], 10, 64)
		if err != nil || !strings.Contains(replica, "state=online") {
			return -1
		}
		if i == 0 || offset < least {
			least = offset
		}
	}
}
