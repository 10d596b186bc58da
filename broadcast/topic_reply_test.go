package broadcast_test

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/broadcast/broadcasttest"
	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
	"github.com/go-nearcache/nearcache/internal/testenv/virtualtime"
)

func TestTopicEnqueuesOnlyWhatEncodes(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		_, publisher, subscriber := pair(t, broadcast.NetworkOptions{})
		topic, err := broadcast.NewTopic(publisher, broadcast.TopicOptions[any]{Name: "topic"})
		testutil.Check(t, err)
		recorder := broadcasttest.NewRecorder(nil)
		_, err = subscriber.Subscribe(t.Context(), topic.Name(), recorder.Handler())
		testutil.Check(t, err)

		if topic.Enqueue(t.Context(), func() {}) == nil {
			t.Error("a function was encoded")
		}
		testutil.Check(t, topic.Enqueue(t.Context(), 42))
		synctest.Wait()
		if got := payloads(recorder); !slices.Equal(got, []string{"42"}) {
			t.Errorf("got %q, want only 42", got)
		}
	})
}

func TestTopicRepliesWithItsCodecAndType(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		_, requester, responder := pair(t, broadcast.NetworkOptions{})
		topic, err := broadcast.NewTopic(responder, broadcast.TopicOptions[int]{Name: "double", Type: "number"})
		testutil.Check(t, err)
		_, err = topic.Subscribe(t.Context(), broadcast.TopicHandler[int]{
			Value: func(ctx context.Context, n int, m broadcast.Message) error { return topic.Reply(ctx, m, 2*n) },
		})
		testutil.Check(t, err)

		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		replies, err := requester.Request(ctx, broadcast.Message{Topic: "double", Payload: []byte("21")})
		testutil.Check(t, err)
		if got := replies.Messages; len(got) != 1 || string(got[0].Payload) != "42" || got[0].Type != "number" {
			t.Errorf("got %+v, want the number 42", got)
		}
	})
}
