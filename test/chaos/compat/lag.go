package main

import (
	"context"
	"errors"
	"fmt"

	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/test/chaos/compat/pipe"
)

// shareLag has one node invalidate items of a cache with SourceLag. The other must then store no load of them. It uses
// a Redis of its own, because the tombstone of the whole cache outlasts it.
func shareLag(ctx context.Context, programs map[string]string, by, to string) (err error) {
	server, err := redistest.Run(ctx, redistest.Config{})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, server.Close()) }()
	var members []*member
	for _, name := range []string{by, to} {
		m, failed := startMember(ctx, name, programs[name], 0, pipe.Setup{Redis: server.Addr()})
		if failed != nil {
			return failed
		}
		defer func() { err = errors.Join(err, m.close()) }()
		members = append(members, m)
	}
	writer, reader := members[0], members[1]
	// The source changes between two reads, so the second one shows whether the first was stored.
	for _, step := range []struct{ op, key, want string }{
		{pipe.Fence, "unchanged", "first"}, {pipe.Delete, "deleted", "second"}, {pipe.Empty, "emptied", "second"},
	} {
		_, unwritten := writer.do(ctx, step.op, pipe.Lagging, step.key, "")
		_, unfenced := reader.do(ctx, pipe.Fence, "", "", "")
		err = errors.Join(unwritten, unfenced)
		var reply pipe.Reply
		for _, row := range []string{"first", "second"} {
			unchanged := server.Command(ctx, "SET", pipe.SourceKey(pipe.Lagging, step.key), row).Error()
			var unread error
			reply, unread = reader.do(ctx, pipe.Get, pipe.Lagging, step.key, "")
			err = errors.Join(err, unchanged, unread)
		}
		if err != nil {
			return err
		}
		if reply.Value != step.want {
			return fmt.Errorf("the %s node reads %q of the %s item, and not %q", to, reply.Value, step.key, step.want)
		}
	}
	fmt.Printf("the %s node stores no load within SourceLag of the %s one's invalidations\n", to, by)
	return nil
}
