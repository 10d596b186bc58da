package sdktest

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"go.opentelemetry.io/otel/codes"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/trace"

	"github.com/go-nearcache/nearcache/broadcast"
)

func TestReloadIsTheProcessSpanOfItsMessage(t *testing.T) {
	onBus(t, func(t *testing.T, b busTest) {
		ctx, caller := b.fleet.options.TracerProvider.Tracer("test").Start(t.Context(), "caller")
		defer caller.End()
		loads := make(chan trace.SpanID, 10)
		_, err := broadcast.NewReloader(ctx, b.bus, broadcast.ReloaderOptions[int]{
			Topic: "settings",
			Load: func(ctx context.Context) (int, error) {
				loads <- trace.SpanContextFromContext(ctx).SpanID()
				if len(loads) == 3 {
					return 0, errors.New("down")
				}
				return 0, nil
			},
		})
		check(t, err)
		time.Sleep(time.Minute)
		check(t, b.bus.Publish(ctx, broadcast.Message{Topic: "settings"}))
		synctest.Wait()

		spans := slices.DeleteFunc(b.fleet.recorder.Ended(), func(s sdktrace.ReadOnlySpan) bool {
			return s.Name() != "process settings"
		})
		if len(spans) != 2 {
			t.Fatalf("%d process spans, want one each for the subscription and the message", len(spans))
		}
		for i, want := range []trace.SpanContext{caller.SpanContext(), spans[0].SpanContext(), spans[1].SpanContext()} {
			if got := <-loads; got != want.SpanID() {
				t.Errorf("load %d ran in the span %v, want %v", i, got, want.SpanID())
			}
		}
		if status := spans[1].Status(); status.Code != codes.Error {
			t.Errorf("the failed reload has the status %v", status)
		}
		if links := spans[1].Links(); len(links) != 1 || links[0].SpanContext.TraceID() != caller.SpanContext().TraceID() {
			t.Errorf("the reload has the links %v, want one to the publisher", links)
		}
	})
}

func TestReloaderCountsMessagesAsConsumed(t *testing.T) {
	onBus(t, func(t *testing.T, b busTest) {
		_, err := broadcast.NewReloader(t.Context(), b.bus, broadcast.ReloaderOptions[int]{
			Topic: "settings", Poll: 10 * time.Second,
			Load: func(context.Context) (int, error) { return 0, nil },
		})
		check(t, err)
		published := 0
		for _, burst := range []int{0, 1, 5} { // the messages of a burst share reloads
			for range burst {
				check(t, b.bus.Publish(t.Context(), broadcast.Message{Topic: "settings"}))
			}
			published += burst
			time.Sleep(time.Minute)
			consumed := max(b.value("messaging.client.consumed.messages", "messaging.destination.name=settings"), 0)
			if consumed != float64(published) {
				t.Errorf("%v messages count as consumed, want %d", consumed, published)
			}
		}
	})
}
