package models_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"math/big"
	"net"
	"net/netip"
	"regexp"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/broadcast"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/mirror"
)

// The data of these tests are the word "secret", the number 987654 and the character §.
func hasData(text string) bool {
	return regexp.MustCompile(`secr|[^.\d]987654|§`).MatchString(text) // a time in a log may have any digits
}

func wantNoData(t *testing.T, err error, words ...string) {
	t.Helper()
	Mentions(t, err, words...)
	if hasData(fmt.Sprint(err)) {
		t.Errorf("the error has data: %v", err)
	}
}

type (
	member struct {
		Name string
		Age  int8 `json:"age"`
	}
	team struct {
		Members map[string]*member
		Lists   []map[string][]member
		ByID    map[int]int
		Any     any
		Own     ownTeam
		Quoted  int `json:",string"`
		Number  json.Number
		At      time.Time
		Big     *big.Int
		Addr    netip.Addr
		IP      net.IP
		Pattern *regexp.Regexp
		Level   slog.Level
		Nested  map[string]any
	}
	ownTeam struct{ ages map[string]int }
)

func (o *ownTeam) UnmarshalJSON(data []byte) error {
	if err := json.Unmarshal(data, &o.ages); err != nil {
		return fmt.Errorf("own team: %w", err)
	}
	return nil
}

// plainJSON is a codec of the user's.
var plainJSON = nearcache.Codec[*team]{
	Encode: func(value *team) ([]byte, error) { return json.Marshal(value) },
	Decode: func(data []byte) (value *team, err error) {
		err = json.Unmarshal(data, &value)
		return value, err
	},
}

func openLogged(t *testing.T, server *Memory) (*nearcache.Client, *Logs) {
	options, logs := OptionsFor(server), new(Logs)
	options.Logger = logs.Logger()
	return Open(t, options), logs
}

func TestUndecodableValuesReachNoLogAndNoErrorText(t *testing.T) {
	for stored, cause := range map[string]string{
		`{"Members":{"secret@example.org":{"age":"x"}}}`: "Members.age of type int8",
		`{"Members":{"Name":{"AGE":987654}}}`:            "Members.age of type int8",
		`{"Lists":[{"a.secret/b":[{"Name":1}]}]}`:        "Lists.Name of type string",
		`{"ByID":{"secret key":1}}`:                      "ByID of type int",
		`{"Any":{"secret":987654e999}}`:                  "float64",
		`{"Own":{"secret":"x"}}`:                         "own team",
		`{"Quoted":"secret"}`:                            "int",
		`{"Number":"secret"}`:                            "Number",
		`{"At":"secret"}`:                                "time",
		`{"Big":"\"secret"}`:                             "big.Int",
		`{"Addr":"secret"}`:                              "unable to parse IP",
		`{"IP":"secret"}`:                                "invalid IP address",
		"{\"Pattern\":\"(`secret\"}":                     "missing closing )",
		`{"Level":"secret"}`:                             "unknown name",
		`{"Any":"\usecret"}`:                             "invalid",
		`{"Any":§}`:                                      "invalid character",
	} {
		for name, codec := range map[string]nearcache.Codec[*team]{"default": {}, "own": plainJSON} {
			RunVirtual(t, name+" "+cause, func(t *testing.T) {
				server := StartMemory(t)
				server.Do(t, "SET", Prefix+"1", stored)
				client, logs := openLogged(t, server)
				teams := NewCache(t, client, nearcache.Config[*team]{Codec: codec})
				wantNoData(t, errorOf(teams.Get(t.Context(), "1")), cause)

				mirroring, mirrorLogs := openLogged(t, server)
				all, err := mirror.New(t.Context(), mirroring, mirror.Config[*team]{Name: "all", Prefix: Prefix, Codec: codec})
				Check(t, err)
				wantNoData(t, errorOf(all.Get(t.Context(), "1")), cause)

				field, _, hasField := strings.Cut(cause, " of type")
				for _, log := range []string{logs.String(), mirrorLogs.String()} {
					lacksField := hasField && !strings.Contains(log, "field="+field+" ")
					if hasData(log) || lacksField || !strings.Contains(log, "does not decode") {
						t.Errorf("the log is:\n%s", log)
					}
				}
			})
		}
	}
}

func TestCallersStillFindTheCodecsError(t *testing.T) {
	t.Parallel()
	_, err := nearcache.JSON[*team]().Decode([]byte(`{"ByID":{"secret":1}}`))
	wantNoData(t, err, "change the writer")
	if mismatch, ok := errors.AsType[*json.UnmarshalTypeError](err); !ok || mismatch.Value != "number secret" {
		t.Errorf("errors.As finds %#v", mismatch)
	}
}

// InspectHandler shows the reason of a rejection.
func TestUnencodableValuesReachNoExplanation(t *testing.T) {
	for cause, value := range map[string]*team{
		"unsupported": {Nested: map[string]any{"secret": map[point]int{{}: 1}}},
		"umber":       {Number: "secret"},
		"invalid IP":  {IP: net.IP{0x98, 0x76, 0x54}},
	} {
		for name, codec := range map[string]nearcache.Codec[*team]{"default": {}, "own": plainJSON} {
			RunVirtual(t, name+" "+cause, func(t *testing.T) {
				load := func(context.Context, string) (*team, error) { return value, nil }
				teams := newCache(t, nearcache.Config[*team]{Codec: codec, Load: load})
				Get(t, teams, "1")
				explanation := teams.Explain(t.Context(), "1")
				wantNoData(t, errors.New(explanation.LastRejection.Reason), cause)
			})
		}
	}
}

func mismatch() error {
	return json.Unmarshal([]byte(`{"Members":{"secret":{"age":987654}}}`), new(team))
}

func TestALoadersMismatchIsLoggedWithoutData(t *testing.T) {
	log := defaultLog(t, "", func() error { return errors.Join(errors.New(`table "teams"`), mismatch()) })
	if hasData(log) || !strings.Contains(log, "teams") || !strings.Contains(log, "int8") {
		t.Errorf("the log is:\n%s", log)
	}
}

func TestPayloadsReachNoLog(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		logs, transport := new(Logs), broadcast.NewNetwork(broadcast.NetworkOptions{}).Transport()
		bus, err := broadcast.New(broadcast.Options{Transport: transport, Logger: logs.Logger()})
		Check(t, err)
		defer func() { Check(t, bus.Close(t.Context())) }()
		teams, err := broadcast.NewTopic(bus, broadcast.TopicOptions[*team]{Name: "teams"})
		Check(t, err)
		Check(t, errorOf(teams.Subscribe(t.Context(), broadcast.TopicHandler[*team]{
			Value: func(context.Context, *team, broadcast.Message) error { return mismatch() },
		}, broadcast.ReceiveOwn())))
		for _, payload := range []string{`{"Members":{"secret":1}}`, `{"At":"secret"}`, `{}`} {
			Check(t, bus.Publish(t.Context(), broadcast.Message{Topic: "teams", Payload: []byte(payload)}))
			time.Sleep(2 * time.Second) // the bus logs one failure a second
			synctest.Wait()
		}
		if log := logs.String(); hasData(log) || strings.Count(log, "handler failed") != 3 {
			t.Errorf("the log is:\n%s", log)
		}
		wantNoData(t, teams.Publish(t.Context(), &team{Number: "secret"}), "encode")
	})
}
