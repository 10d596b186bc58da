package broadcast_test

import (
	"context"
	"runtime"
	"strconv"
	"testing"

	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
)

// BenchmarkTopicCost measures a topic on Redis Pub/Sub that has had one message, during and after its subscription.
// Run it with -benchtime 2000x.
func BenchmarkTopicCost(b *testing.B) {
	bus := redisBus(b, redistest.Start(b, redistest.Config{}))
	delivered := make(chan struct{})
	handler := broadcast.Handler{Message: func(context.Context, broadcast.Message) error {
		delivered <- struct{}{}
		return nil
	}}
	use := func(topic string) *broadcast.Subscription {
		s, err := bus.Subscribe(b.Context(), topic, handler, broadcast.ReceiveOwn())
		testutil.Check(b, err)
		testutil.Check(b, bus.Publish(b.Context(), broadcast.Message{Topic: topic}))
		<-delivered
		return s
	}
	use("first") // opens the connections
	before, goroutines := heapAndStacks(), runtime.NumGoroutine()
	for i := 0; b.Loop(); i++ {
		use("open-" + strconv.Itoa(i))
	}
	topics := float64(b.N)
	b.ReportMetric((heapAndStacks()-before)/topics, "B/open-topic")
	b.ReportMetric(float64(runtime.NumGoroutine()-goroutines)/topics, "goroutines/open-topic")

	// Close each further topic at once, because the runtime keeps memory for the most goroutines that it has had.
	before = heapAndStacks()
	for i := range b.N {
		testutil.Check(b, use("closed-"+strconv.Itoa(i)).Close(b.Context()))
	}
	b.ReportMetric((heapAndStacks()-before)/topics, "B/closed-topic")
}

func heapAndStacks() float64 {
	runtime.GC()
	runtime.GC() // empties the sync.Pools
	var stats runtime.MemStats
	runtime.ReadMemStats(&stats)
	return float64(stats.HeapAlloc + stats.StackInuse)
}
