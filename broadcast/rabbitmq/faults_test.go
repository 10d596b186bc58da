package rabbitmq_test

import (
	"context"
	"crypto/rand"
	"errors"
	"strings"
	"sync"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/broadcast/broadcasttest"
	"github.com/go-nearcache/nearcache/broadcast/rabbitmq"
	"github.com/go-nearcache/nearcache/internal/testenv/ports"
	"github.com/go-nearcache/nearcache/internal/testenv/rabbittest"
	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
)

func fanoutFault(t *testing.T, name string, cause func(broadcasttest.Fault)) broadcasttest.Outcome {
	t.Helper()
	return broadcasttest.RunFault(t, broadcasttest.Config{
		Name:            "rabbitmq-fanout",
		Start:           func(testing.TB) broadcasttest.Harness { return fanoutHarness{newHarness(makeFanout)} },
		ReconnectWithin: time.Minute,
	}, name, cause)
}

func streamsFault(t *testing.T, name string, cause func(broadcasttest.Fault)) broadcasttest.Outcome {
	t.Helper()
	return broadcasttest.RunFault(t, broadcasttest.Config{
		Name:            "rabbitmq-streams",
		Start:           func(testing.TB) broadcasttest.Harness { return streamsHarness{newHarness(makeStreams)} },
		ReconnectWithin: time.Minute,
	}, name, cause)
}

// deleteQueue does what an operator might.
func deleteQueue(t testing.TB, name string) {
	t.Helper()
	administer(t, func(channel *amqp.Channel) error {
		_, err := channel.QueueDelete(name, false, false, false)
		return err
	})
}

func TestFaultQueueDeletion(t *testing.T) {
	fanoutFault(t, "queue-deletion", func(f broadcasttest.Fault) {
		deleteQueue(f, rabbitmq.QueueOf(f.Subscribers[0]))
	})
}

// TestFaultQueueGoneOnReturn: as when Expires is over.
func TestFaultQueueGoneOnReturn(t *testing.T) {
	outcome := fanoutFault(t, "queue-gone-on-return", func(f broadcasttest.Fault) {
		heal := f.Harness.(broadcasttest.Isolator).Isolate(f, f.Subscribers[0])
		deleteQueue(f, rabbitmq.QueueOf(f.Subscribers[0]))
		passing(f)
		heal()
	})
	if outcome.Reported == 0 {
		t.Error("the queue was deleted with messages in it, and none was reported lost")
	}
}

// TestFaultExchangeDeletion: every binding goes with the exchange, and the broker tells nobody.
func TestFaultExchangeDeletion(t *testing.T) {
	fanoutFault(t, "exchange-deletion", func(f broadcasttest.Fault) {
		administer(f, func(channel *amqp.Channel) error {
			return channel.ExchangeDelete(rabbitmq.ExchangeOf(f.Subscribers[0], f.Topic), false, false)
		})
	})
}

// TestFaultBindingDeletion: one node is cut off from a topic that others still get.
func TestFaultBindingDeletion(t *testing.T) {
	fanoutFault(t, "binding-deletion", func(f broadcasttest.Fault) {
		administer(f, func(channel *amqp.Channel) error {
			return channel.QueueUnbind(rabbitmq.QueueOf(f.Subscribers[0]), "", rabbitmq.ExchangeOf(f.Subscribers[0], f.Topic), nil)
		})
	})
}

func TestFaultBrokerCrash(t *testing.T) {
	outcome := fanoutFault(t, "broker-crash", func(f broadcasttest.Fault) {
		eval(f, "case mnesia:system_info(is_running) of yes -> mnesia:sync_log(); _ -> ok end") // the queues were declared a moment ago, and the test is about their messages
		eval(f, "lists:foreach(fun dets:sync/1, dets:all())")                                   // RabbitMQ 4 saves the registry of quorum queues in intervals
		broker().Crash()
		if err := broker().Restart(context.Background()); err != nil {
			f.Fatal(err)
		}
	})
	if outcome.Reported > 0 {
		t.Errorf("%d messages that the broker had confirmed did not survive its crash", outcome.Reported)
	}
}

func TestFaultStreamDeletion(t *testing.T) {
	streamsFault(t, "stream-deletion", func(f broadcasttest.Fault) {
		deleteQueue(f, rabbitmq.ExchangeOf(f.Subscribers[0], f.Topic))
	})
}

// TestFaultStreamReplaced: a node comes back to another stream by the same name.
func TestFaultStreamReplaced(t *testing.T) {
	outcome := streamsFault(t, "stream-replaced", func(f broadcasttest.Fault) {
		heal := f.Harness.(broadcasttest.Isolator).Isolate(f, f.Subscribers[0])
		passing(f)
		deleteQueue(f, rabbitmq.ExchangeOf(f.Subscribers[0], f.Topic))
		passing(f)
		heal()
	})
	if outcome.Reported == 0 {
		t.Error("the stream was deleted with messages in it, and none was reported lost")
	}
}

// TestStreamLostItsEnd: a node comes back to a stream that does not reach to what it has read.
func TestStreamLostItsEnd(t *testing.T) {
	h := newHarness(makeStreams)
	transport := h.Transport(t)
	defer transport.Close(context.Background())
	r := newCounter()
	const topic = "lost-end"
	if _, err := transport.Listen(t.Context(), topic, r); err != nil {
		t.Fatal(err)
	}
	frame := broadcast.Frame{Topic: topic, Data: []byte("frame")}
	for range 20 {
		if err := transport.Send(t.Context(), frame); err != nil {
			t.Fatal(err)
		}
		<-r.frames
	}
	heal := h.Isolate(t, transport)
	if gap := <-r.gaps; !gap.Open {
		t.Errorf("the first gap is %v, want an open one", gap)
	}
	deleteQueue(t, rabbitmq.ExchangeOf(transport, topic))
	heal()
	if gap := <-r.gaps; gap.Open || gap.Reason != broadcast.Trimmed {
		t.Errorf("the gap after the return is %v, want %v", gap, broadcast.Trimmed)
	}
	if err := transport.Send(t.Context(), frame); err != nil {
		t.Fatal(err)
	}
	<-r.frames
}

// passing waits until messages have passed to a subscriber that is not cut off.
func passing(f broadcasttest.Fault) {
	f.Helper()
	r := newCounter()
	transport := f.Harness.Transport(f)
	defer transport.Close(context.Background())
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	if _, err := transport.Listen(ctx, f.Topic, r); err != nil {
		f.Fatal(err)
	}
	for range 50 {
		select {
		case <-r.frames:
		case <-ctx.Done():
			f.Fatal("no messages pass")
		}
	}
}

// counter is a receiver that hands over what it takes.
type counter struct {
	frames chan []byte
	gaps   chan broadcast.Gap
}

func newCounter() *counter {
	return &counter{frames: make(chan []byte, 1<<16), gaps: make(chan broadcast.Gap, 1<<10)}
}

func (c *counter) Frame(data []byte)     { c.frames <- data }
func (c *counter) Gap(gap broadcast.Gap) { c.gaps <- gap }

// nodes makes one transport of each kind.
func nodes(t *testing.T, vary func(*rabbitmq.Options)) map[string]broadcast.Transport {
	t.Helper()
	made := make(map[string]broadcast.Transport)
	for name, make_ := range map[string]func(rabbitmq.Options) (broadcast.Transport, error){
		"fanout": makeFanout, "streams": makeStreams,
	} {
		options := rabbitmq.Options{URLs: []string{broker().URL()}, Config: amqp.Config{Heartbeat: heartbeat(t)}}
		if vary != nil {
			vary(&options)
		}
		transport, err := make_(options)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = transport.Close(context.Background()) })
		made[name] = transport
	}
	return made
}

// TestBlackHole: that nothing comes any more is noticed although no connection tells.
func TestBlackHole(t *testing.T) {
	for name, make_ := range map[string]func(rabbitmq.Options) (broadcast.Transport, error){
		"fanout": makeFanout, "streams": makeStreams,
	} {
		t.Run(name, func(t *testing.T) {
			h := newHarness(make_)
			transport := h.Transport(t)
			defer transport.Close(context.Background())
			r := newCounter()
			if _, err := transport.Listen(t.Context(), "black-hole", r); err != nil {
				t.Fatal(err)
			}
			heal := h.BlackHole(t, transport)
			if gap := <-r.gaps; !gap.Open {
				t.Errorf("the gap is %v, want an open one", gap)
			}
			heal()
			if gap := <-r.gaps; gap.Reason != broadcast.Resumed {
				t.Errorf("the gap after the return is %v, want %v", gap, broadcast.Resumed)
			}
		})
	}
}

// TestBlockedBroker: a broker that is short of memory or disk takes no messages, and Send says so at once.
func TestBlockedBroker(t *testing.T) {
	for name, transport := range nodes(t, nil) {
		t.Run(name, func(t *testing.T) {
			frame := broadcast.Frame{Topic: "blocked-" + name, Data: []byte("frame")}
			if err := transport.Send(t.Context(), frame); err != nil {
				t.Fatal(err)
			}
			defer alarm(t)()
			// The broker tells a connection when that publishes, so the first time may wait.
			testutil.Eventually(t, "Send to report the alarm", func() bool {
				ctx, cancel := context.WithTimeout(t.Context(), time.Second)
				defer cancel()
				err := transport.Send(ctx, frame)
				return err != nil && ctx.Err() == nil && strings.Contains(err.Error(), "takes no messages at the moment")
			})
		})
	}
}

// alarm makes the broker short of memory until end is called.
func alarm(t testing.TB) (end func()) {
	t.Helper()
	eval(t, "rabbit_alarm:set_alarm({{resource_limit, memory, node()}, []})")
	return sync.OnceFunc(func() { eval(t, "rabbit_alarm:clear_alarm({resource_limit, memory, node()})") })
}

func eval(t testing.TB, call string) {
	t.Helper()
	if answer, err := broker().Eval(call); err != nil || answer != "ok" {
		t.Fatalf("%s gave %s, %v", call, answer, err)
	}
}

// TestBacklogDuringAlarm: a node that comes back while the broker takes no messages gets all that waits for it. An alarm may be there because
// so much waits.
func TestBacklogDuringAlarm(t *testing.T) {
	const messages = 1000
	for name, make_ := range map[string]func(rabbitmq.Options) (broadcast.Transport, error){
		"fanout": makeFanout, "streams": makeStreams,
	} {
		t.Run(name, func(t *testing.T) {
			h := newHarness(make_)
			subscriber, publisher := h.Transport(t), h.Transport(t)
			defer subscriber.Close(context.Background())
			defer publisher.Close(context.Background())
			r := newCounter()
			topic := "backlog-" + name
			if _, err := subscriber.Listen(t.Context(), topic, r); err != nil {
				t.Fatal(err)
			}
			heal := h.Isolate(t, subscriber)
			if gap := <-r.gaps; !gap.Open {
				t.Errorf("the first gap is %v, want an open one", gap)
			}
			for range messages {
				if err := publisher.Send(t.Context(), broadcast.Frame{Topic: topic, Data: []byte("frame")}); err != nil {
					t.Fatal(err)
				}
			}
			end := alarm(t)
			defer end()
			heal()
			patience := time.After(time.Minute)
			for n := range messages {
				select {
				case <-r.frames:
				case <-patience:
					t.Fatalf("during the alarm %d of %d messages came", n, messages)
				}
			}
			end()
			if gap := <-r.gaps; gap.Reason != broadcast.Resumed {
				t.Errorf("the gap after the return is %v, want %v", gap, broadcast.Resumed)
			}
		})
	}
}

// TestMaxMessageSize: a message over the broker's limit is refused as too large, once by the broker and then at once, and others pass.
func TestMaxMessageSize(t *testing.T) {
	const limit = 300_000
	defer new(harness).Narrow(t, limit)()
	for name, transport := range nodes(t, nil) {
		t.Run(name, func(t *testing.T) {
			bus, err := broadcast.New(broadcast.Options{Transport: transport})
			if err != nil {
				t.Fatal(err)
			}
			defer bus.Close(context.Background())
			r := broadcasttest.NewRecorder(nil)
			topic := "size-" + name
			if _, err := bus.Subscribe(t.Context(), topic, r.Handler(), broadcast.ReceiveOwn()); err != nil {
				t.Fatal(err)
			}
			for range 3 {
				testutil.FasterThan(t, 5*time.Second, "a refusal", func() {
					if err := bus.Publish(t.Context(), broadcast.Message{Topic: topic, Payload: make([]byte, limit+1)}); !errors.Is(err, broadcast.ErrTooLarge) {
						t.Fatalf("a message over the limit gave %v, want ErrTooLarge", err)
					}
				})
			}
			for _, payload := range [][]byte{make([]byte, bus.MaxPayload(topic)), []byte("small")} {
				if err := bus.Publish(t.Context(), broadcast.Message{Topic: topic, Payload: payload}); err != nil {
					t.Errorf("a message of %d bytes: %v", len(payload), err)
				}
			}
			r.AwaitPayload(t, time.Minute, "small")
			if len(r.Messages()) != 2 || len(r.Gaps()) > 0 {
				t.Errorf("%d messages and the gaps %v, want 2 and none", len(r.Messages()), r.Gaps())
			}
		})
	}
}

// TestMaxMessageSizeRaised: once the connection is another one, a limit that an operator has raised is not held against larger messages.
func TestMaxMessageSizeRaised(t *testing.T) {
	for name, transport := range nodes(t, nil) {
		t.Run(name, func(t *testing.T) {
			bus, err := broadcast.New(broadcast.Options{Transport: transport})
			if err != nil {
				t.Fatal(err)
			}
			defer bus.Close(context.Background())
			large := broadcast.Message{Topic: "raised-" + name, Payload: make([]byte, 300_000)}
			restore := new(harness).Narrow(t, 200_000)
			err = bus.Publish(t.Context(), large)
			restore()
			if !errors.Is(err, broadcast.ErrTooLarge) {
				t.Fatalf("a message over the limit gave %v, want ErrTooLarge", err)
			}
			if err := bus.Publish(t.Context(), broadcast.Message{Topic: large.Topic}); err != nil { // it connects
				t.Fatal(err)
			}
			if err := broker().CloseConnections(); err != nil {
				t.Fatal(err)
			}
			deadline := time.Now().Add(time.Minute)
			for err = bus.Publish(t.Context(), large); err != nil && time.Now().Before(deadline); err = bus.Publish(t.Context(), large) {
			}
			if err != nil {
				t.Errorf("a message within the raised limit gave %v", err)
			}
		})
	}
}

// TestRefusals: what trying again cannot cure is told at once, to publishers and to subscribers.
func TestRefusals(t *testing.T) {
	user := rand.Text()
	for _, call := range []string{
		`rabbit_auth_backend_internal:add_user(<<"` + user + `">>, <<"secret">>, <<"test">>)`,
		`rabbit_auth_backend_internal:set_permissions(<<"` + user + `">>, <<"/">>, <<"^$">>, <<"^$">>, <<".*">>, <<"test">>)`,
	} {
		if answer, err := broker().Eval(call); err != nil || answer != "ok" {
			t.Fatalf("%s gave %s, %v", call, answer, err)
		}
	}
	for problem, url := range map[string]string{
		"no permission":                "amqp://" + user + ":secret@" + broker().Addr() + "/",
		"no virtual host":              rabbittest.URL(broker().Addr()) + "nowhere",
		"wrong password":               "amqp://" + user + ":wrong@" + broker().Addr() + "/",
		"wrong password with AMQPLAIN": "amqp://" + user + ":wrong@" + broker().Addr() + "/?auth_mechanism=amqplain",
	} {
		for name, transport := range nodes(t, func(o *rabbitmq.Options) { o.URLs = []string{url} }) {
			t.Run(problem+"/"+name, func(t *testing.T) {
				topic := "refused"
				if err := transport.Send(t.Context(), broadcast.Frame{Topic: topic, Data: []byte("frame")}); !errors.Is(err, broadcast.ErrRejected) {
					t.Errorf("send gave %v, want ErrRejected", err)
				}
				if _, err := transport.Listen(t.Context(), topic, newCounter()); !errors.Is(err, broadcast.ErrRejected) {
					t.Errorf("listen gave %v, want ErrRejected", err)
				}
			})
		}
	}
}

// TestOperatorsLimits: a limit of the virtual host is reached until somebody leaves. Who comes meanwhile waits, and is told what for.
func TestOperatorsLimits(t *testing.T) {
	for _, limit := range []string{"max-connections", "max-queues"} {
		t.Run(limit, func(t *testing.T) {
			transport := nodes(t, nil)["fanout"]
			eval(t, `rabbit_vhost_limit:parse_set(<<"/">>, <<"{\"`+limit+`\": 0}">>, <<"test">>)`)
			lift := sync.OnceFunc(func() { eval(t, `rabbit_vhost_limit:clear(<<"/">>, <<"test">>)`) })
			defer lift()
			err := testutil.ErrorAtDeadline(t, "reached", func(ctx context.Context) error {
				_, err := transport.Listen(ctx, "limited", newCounter())
				return err
			})
			if !errors.Is(err, context.DeadlineExceeded) {
				t.Errorf("listen beyond the limit gave %v, want the deadline and the limit", err)
			}
			lift()
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			if _, err := transport.Listen(ctx, "limited", newCounter()); err != nil {
				t.Errorf("listen after the limit was lifted gave %v", err)
			}
		})
	}
}

// TestAway: a broker that is not there costs an error, not patience.
func TestAway(t *testing.T) {
	for name, transport := range nodes(t, func(o *rabbitmq.Options) { o.URLs = []string{rabbittest.URL(ports.ForTest(t).Addr())} }) {
		t.Run(name, func(t *testing.T) {
			if err := transport.Send(t.Context(), broadcast.Frame{Topic: "away", Data: []byte("frame")}); err == nil {
				t.Error("send to a broker that is not there succeeded")
			}
			err := testutil.ErrorAtDeadline(t, "refused", func(ctx context.Context) error {
				_, err := transport.Listen(ctx, "away", newCounter())
				return err
			})
			if !errors.Is(err, context.DeadlineExceeded) {
				t.Errorf("listen on a broker that is not there gave %v, want the deadline and why", err)
			}
		})
	}
}

// TestSeveralURLs: one broker of several is enough.
func TestSeveralURLs(t *testing.T) {
	for name, transport := range nodes(t, func(o *rabbitmq.Options) {
		o.URLs = append(o.URLs, rabbittest.URL(ports.ForTest(t).Addr()), rabbittest.URL(ports.ForTest(t).Addr()))
	}) {
		t.Run(name, func(t *testing.T) {
			r := newCounter()
			if _, err := transport.Listen(t.Context(), "several", r); err != nil {
				t.Fatal(err)
			}
			if err := transport.Send(t.Context(), broadcast.Frame{Topic: "several", Data: []byte("frame")}); err != nil {
				t.Fatal(err)
			}
			<-r.frames
		})
	}
}

// TestCloseDeletesQueue: a node that leaves in good order leaves nothing behind.
func TestCloseDeletesQueue(t *testing.T) {
	transport := nodes(t, nil)["fanout"]
	r := newCounter()
	if _, err := transport.Listen(t.Context(), "leaving", r); err != nil {
		t.Fatal(err)
	}
	testutil.Check(t, transport.Send(t.Context(), broadcast.Frame{Topic: "leaving", Data: []byte("frame")}))
	<-r.frames // the session is set up, so Close has one request to make
	queue := rabbitmq.QueueOf(transport)
	exists := `rabbit_amqqueue:exists(rabbit_misc:r(<<"/">>, queue, <<"` + queue + `">>))`
	if answer, err := broker().Eval(exists); err != nil || answer != "true" {
		t.Fatalf("while listening %s gave %s, %v", exists, answer, err)
	}
	if err := transport.Close(t.Context()); err != nil {
		t.Fatal(err)
	}
	// Close does not wait long for the answer of a slow broker.
	testutil.Eventually(t, "the queue to be deleted", func() bool {
		answer, err := broker().Eval(exists)
		testutil.Check(t, err)
		return answer == "false"
	})
}

// TestOddTopics: any bytes make a topic, and topics do not mix.
func TestOddTopics(t *testing.T) {
	topics := []string{"a/b", "a b", "a\nb", "\x00\xff", "%61", "a", "ä", strings.Repeat("long", 63) + "1", strings.Repeat("long", 63) + "2"}
	for name, transport := range nodes(t, nil) {
		t.Run(name, func(t *testing.T) {
			receivers := make([]*counter, len(topics))
			for i, topic := range topics {
				receivers[i] = newCounter()
				if _, err := transport.Listen(t.Context(), topic, receivers[i]); err != nil {
					t.Fatalf("listen on %q: %v", topic, err)
				}
			}
			for _, topic := range topics {
				if err := transport.Send(t.Context(), broadcast.Frame{Topic: topic, Data: []byte(topic)}); err != nil {
					t.Fatalf("send to %q: %v", topic, err)
				}
			}
			for i, topic := range topics {
				if got := string(<-receivers[i].frames); got != topic {
					t.Errorf("a frame of %q came on %q", got, topic)
				}
			}
		})
	}
}
