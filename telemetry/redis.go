package telemetry

import (
	"context"
	"net"
	"strconv"

	"go.opentelemetry.io/otel/attribute"
	semconv "go.opentelemetry.io/otel/semconv/v1.39.0"
	"go.opentelemetry.io/otel/trace"
)

// Server is where a server listens.
type Server struct {
	Address string // host name, IP address or path of a Unix socket
	Port    int    // zero: none, as for a Unix socket
}

// ParseServer splits "host:port". What has no valid port (a Unix socket's path) becomes the Address as it is.
func ParseServer(address string) Server {
	host, port, err := net.SplitHostPort(address)
	if err != nil {
		return Server{Address: address}
	}
	number, err := strconv.ParseUint(port, 10, 16)
	if err != nil {
		return Server{Address: address}
	}
	return Server{Address: host, Port: int(number)}
}

// Redis is a command or pipeline under way; [Redis.End] it.
type Redis struct{ operation }

type commandKey struct {
	operation string
	server    Server
}

// StartRedis begins the span and the duration of a command or pipeline that is about to be sent to server.
// The command has a span only if ctx has one.
//
// The operation is db.operation.name and the span's name: the command ("GET", "MGET"), "PIPELINE" for a pipeline of different commands, or
// "PIPELINE GET" for one of the same. It must come from the code, never from data. batch is the number of commands of a pipeline. It is
// recorded from two on, as the conventions ask. So a single command passes one; MGET does too, whatever its keys.
func (t *Telemetry) StartRedis(ctx context.Context, operation string, server Server, batch int) (context.Context, Redis) {
	a := t.audienceWithin(ctx)
	if a.silent && !t.instruments.operationDuration.Enabled(ctx) {
		return ctx, Redis{}
	}
	s := t.commands.get(commandKey{operation, server}, t.commandSeries)
	r := Redis{t.beginBefore(ctx, a, s, t.instruments.operationDuration, s.spanStart)}
	if batch > 1 {
		r.set(semconv.DBOperationBatchSize(batch))
	}
	return r.ctx, r
}

// StartSharedRedis begins the span of a reader whose commands, batch of them, travel in a pipeline with those of others. The pipeline is an
// operation of its own, and has the duration. A reader whose context carries no sampled span gets none.
func (t *Telemetry) StartSharedRedis(ctx context.Context, operation string, server Server, batch int) Redis {
	if !trace.SpanContextFromContext(ctx).IsSampled() {
		return Redis{}
	}
	s := t.commands.get(commandKey{operation, server}, t.commandSeries)
	r := Redis{t.begin(ctx, s, nil, s.spanStart)}
	r.set(semconv.DBOperationBatchSize(batch))
	return r
}

// End records the outcome. A nil reply is no error; an error that the server sent is reported by the code that it begins with.
func (r Redis) End(err error) {
	if r.span != nil {
		r.end(err, classifyRedis)
	}
}

func (t *Telemetry) commandSeries(key commandKey) *series {
	attributes := append([]attribute.KeyValue{
		t.nameAttr,
		semconv.DBSystemNameRedis,
		semconv.DBOperationName(key.operation),
	}, serverAttributes(key.server)...)
	if t.namespace != "" {
		attributes = append(attributes, semconv.DBNamespace(t.namespace))
	}
	return newSeries(attributes).traced(key.operation, trace.SpanKindClient)
}
