package natsbus

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/go-nearcache/nearcache/broadcast"
)

// maxHoles is the most deleted sequence numbers that find asks the server to list. With more, hasHoles assumes that
// unread messages were deleted.
const maxHoles = 10_000

// find returns the stream's configuration and state. It creates a missing stream, unless Existing is set. It fails if
// the stream's configuration cannot store the subject.
func (t *stored) find(ctx context.Context, link *link, subject string) (info *jetstream.StreamInfo, err error) {
	err = t.ask(ctx, link, func(refused string) bool { return strings.Contains(refused, ".API.STREAM.") && refused[0] == '$' },
		func(ctx context.Context, js jetstream.JetStream) error {
			stream, err := js.Stream(ctx, t.options.Stream)
			if errors.Is(err, jetstream.ErrStreamNotFound) && !t.options.Existing {
				stream, err = js.CreateStream(ctx, jetstream.StreamConfig{
					Name: t.options.Stream, Description: "messages of nearcache's bus", Subjects: []string{t.subjects()},
					MaxAge: t.options.MaxAge, MaxBytes: t.options.MaxBytes, Replicas: t.options.Replicas, Discard: jetstream.DiscardOld,
				})
				// Another node has just created the stream, with different options.
				if errors.Is(err, jetstream.ErrStreamNameAlreadyInUse) {
					stream, err = js.Stream(ctx, t.options.Stream)
				}
			}
			if err != nil {
				return err
			}
			if info = stream.CachedInfo(); info.State.NumDeleted > 0 && info.State.NumDeleted <= maxHoles {
				info, err = stream.Info(ctx, jetstream.WithDeletedDetails(true))
			}
			return err
		})
	if err != nil {
		return nil, err
	}
	return info, t.check(info.Config, subject)
}

// check returns an error, with its remedy, if the stream would not store and acknowledge the subject's messages. A
// stream that copies other streams (a JetStream mirror, or sources) need not own the subject.
func (t *stored) check(config jetstream.StreamConfig, subject string) error {
	owns := slices.ContainsFunc(config.Subjects, func(pattern string) bool { return matches(pattern, subject) })
	var remedy string
	switch transform := config.SubjectTransform; {
	case !owns && config.Mirror == nil && len(config.Sources) == 0:
		remedy = fmt.Sprintf("its subjects are %q: add %q, or name the stream that has it in JetStreamOptions.Stream", config.Subjects, t.subjects())
	case owns && transform != nil && transform.Source != transform.Destination && (transform.Source == "" || matches(transform.Source, subject)):
		remedy = "it renames the subject: remove its subject_transform"
	case owns && config.NoAck:
		remedy = "it acknowledges nothing: turn no_ack off"
	default:
		return nil
	}
	return fmt.Errorf("natsbus: %w: the stream %q cannot carry %q: %s", broadcast.ErrRejected, config.Name, subject, remedy)
}

// matches reports whether a pattern with the wildcards "*" and ">" covers a subject.
func matches(pattern, subject string) bool {
	want, got := strings.Split(pattern, "."), strings.Split(subject, ".")
	if last := len(want) - 1; want[last] == ">" && len(got) > last {
		want, got = want[:last], got[:last]
	}
	return slices.EqualFunc(want, got, func(w, g string) bool { return w == g || w == "*" })
}

// hasHoles reports whether a message at or after the sequence number from may have been deleted from the middle of the
// stream, for example by max_msgs_per_subject. The server does not say which subjects the deleted messages had.
func hasHoles(state jetstream.StreamState, from uint64) bool {
	return from <= state.LastSeq && state.NumDeleted > len(state.Deleted) ||
		slices.ContainsFunc(state.Deleted, func(seq uint64) bool { return seq >= from })
}
