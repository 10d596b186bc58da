package sdktest

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/telemetry"
)

// No span, event, attribute or metric holds a password, whether it is taken or refused, nor the error of a server that repeats it.
func TestNoSecretInSpansAndMetrics(t *testing.T) {
	f := newFleet(t)
	const right, wrong = "correct-horse-battery", "staple-incorrect"
	f.server.Do(t, "ACL", "SETUSER", "node", "on", ">"+right, "~*", "+@all")
	options := nearcache.Options{Prefixes: []string{"test:"}, TracerProvider: f.options.TracerProvider, MeterProvider: f.options.MeterProvider, TraceKeys: true}
	options.Redis = f.server.ClientOption()
	options.Redis.Username, options.Redis.Password = "node", wrong
	if _, err := nearcache.Open(t.Context(), options); err == nil || strings.Contains(err.Error(), wrong) {
		t.Errorf("with a wrong password: %v", err)
	}
	options.Redis.Password = ""
	options.Redis.AuthCredentialsFn = func(rueidis.AuthCredentialsContext) (rueidis.AuthCredentials, error) {
		return rueidis.AuthCredentials{Username: "node", Password: right, RefreshAfter: time.Now().Add(100 * time.Millisecond)}, nil
	}
	client, err := nearcache.Open(t.Context(), options)
	check(t, err)
	cache, err := nearcache.New(client, nearcache.Config[string]{Name: "users", Prefix: "test:", TTL: nearcache.DefaultTTL, Codec: nearcache.String()})
	check(t, err)
	check(t, cache.Set(t.Context(), "k", "v"))
	_, err = cache.Get(t.Context(), "k")
	check(t, err)
	f.server.Do(t, "ACL", "SETUSER", "node", "-get", "-set")
	_, _ = cache.Get(t.Context(), "l")
	_ = cache.Set(t.Context(), "k", "w")
	f.server.Do(t, "ACL", "DELUSER", "node")
	eventually(t, "the client is down", func() bool { return !client.Health().Ready })
	_, _ = cache.Get(t.Context(), "k")
	_ = cache.Set(t.Context(), "k", "w")
	_ = client.Fence(t.Context())

	metrics := strings.Join(f.series(t), "\n")
	check(t, client.Close(t.Context()))
	spans := f.recorder.Ended()
	if len(spans) == 0 || len(metrics) < 1000 {
		t.Fatalf("%d spans and %d bytes of metrics", len(spans), len(metrics))
	}
	texts := []string{metrics}
	for _, span := range spans {
		texts = append(texts, fmt.Sprintf("%s %+v %+v %+v %+v", span.Name(), span.Attributes(), span.Events(), span.Status(), span.Links()))
	}
	for _, text := range texts {
		if strings.Contains(text, right) || strings.Contains(text, wrong) {
			t.Errorf("a password is out: %s", text)
		}
	}
}

// Redis quotes the arguments of a command that its operator has disabled.
func TestNoValueThatRedisQuotesIsReported(t *testing.T) {
	for _, disabled := range []string{"SET", "EVAL EVALSHA", "PUBLISH"} {
		t.Run(disabled, func(t *testing.T) {
			var config redistest.Config
			for command := range strings.FieldsSeq(disabled) {
				config.Settings = append(config.Settings, "rename-command "+command+` ""`)
			}
			f := &fleet{sdk: newSDK(t, telemetry.Options{}), t: t, server: redistest.Start(t, config)}
			var logs harness.Logs
			const value = "top-secret"

			options := nearcache.Options{
				Redis: f.server.ClientOption(), Prefixes: []string{"u:"}, Logger: logs.Logger(), RemoteTimeout: harness.Slow,
				TracerProvider: f.options.TracerProvider, MeterProvider: f.options.MeterProvider, TraceKeys: true,
			}
			client, err := nearcache.Open(t.Context(), options)
			check(t, err)
			cache, err := nearcache.New(client, nearcache.Config[string]{
				Name: "users", Prefix: "u:", Load: harness.Always(value),
			})
			check(t, err)
			setErr := cache.Set(t.Context(), "1", value)
			_, getErr := cache.Get(t.Context(), "2")
			health := client.Health()

			transport, err := broadcast.NewRedisPubSub(broadcast.RedisOptions{Client: options.Redis})
			check(t, err)
			bus, err := broadcast.New(broadcast.Options{Transport: transport, Origin: "a", Logger: logs.Logger()})
			check(t, err)
			// Redis ends its quote after 128 bytes, or at a zero byte, such as the length of an empty field.
			check(t, bus.Enqueue(t.Context(), broadcast.Message{
				Topic: "t", Type: "t", Version: 1, Headers: map[string]string{"h": "h"}, Payload: []byte(value),
			}))
			busErr := bus.Close(t.Context())
			closeErr := client.Close(t.Context())

			all := fmt.Sprintf("%s\n%+v\n%v", &logs, health, errors.Join(setErr, getErr, busErr, closeErr))
			for _, span := range f.recorder.Ended() {
				all += fmt.Sprintf("\n%s %+v %+v %+v", span.Name(), span.Attributes(), span.Events(), span.Status())
			}
			if !strings.Contains(logs.String(), "unknown command") || strings.Contains(all, value) {
				t.Errorf("want the refusal without the value:\n%s", all)
			}
		})
	}
}
