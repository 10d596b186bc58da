package broadcast_test

import (
	"context"
	"encoding/json"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache/broadcast"
)

func topicError[T any](bus *broadcast.Bus, codec broadcast.Codec[T]) error {
	_, err := broadcast.NewTopic(bus, broadcast.TopicOptions[T]{Name: "orders", Codec: codec})
	return err
}

func TestATopicRefusesATypeThatWouldLoseAField(t *testing.T) {
	t.Parallel()
	type hidden struct {
		ID     string
		Tenant string `json:"-"`
	}
	type unexported struct {
		ID     string
		tenant string //nolint:unused // JSON drops it
	}
	type failed struct{ Cause error }
	bus := newBus(t, broadcast.Options{Transport: broadcast.NewNetwork(broadcast.NetworkOptions{}).Transport()})
	for want, err := range map[string]error{
		`Tenant (json:"-")`:                 topicError[hidden](bus, nil),
		"tenant (unexported)":               topicError[[]*unexported](bus, nil),
		"Cause (an interface with methods)": topicError[failed](bus, nil),
		"Codec: broadcast.JSON[":            topicError[hidden](bus, nil),
		"no form for a chan int":            topicError[chan int](bus, nil),
	} {
		if err == nil || !strings.Contains(err.Error(), want) || !strings.Contains(err.Error(), `"orders"`) {
			t.Errorf("got %v, want the topic and %q in it", err, want)
		}
	}
	for _, err := range []error{topicError(bus, broadcast.JSON[hidden]{}), topicError(bus, broadcast.JSON[failed]{})} {
		if err != nil {
			t.Errorf("with a codec: %v", err)
		}
	}
}

func TestATopicAcceptsOrdinaryTypes(t *testing.T) {
	t.Parallel()
	type event struct {
		At    time.Time
		Body  json.RawMessage
		Meta  map[string]any
		Next  *event
		Trace string          `json:"-" nearcache:"-"`
		mu    sync.Mutex      //nolint:unused // it holds no data
		ctx   context.Context //nolint:unused // it holds no data
	}
	bus := newBus(t, broadcast.Options{Transport: broadcast.NewNetwork(broadcast.NetworkOptions{}).Transport()})
	for _, err := range []error{
		topicError[*event](bus, nil), topicError[struct{}](bus, nil), topicError[any](bus, nil), topicError[[]byte](bus, nil),
	} {
		if err != nil {
			t.Error(err)
		}
	}
}
