package telemetry

import (
	"context"
	"net"
	"strconv"

	"go.opentelemetry.io/otel/attribute"
	semconv "go.opentelemetry.io/otel/semconv/v1.39.0"
	"go.opentelemetry.io/otel/trace"
)

// Server is the network address of a Redis server or a broker: server.address and server.port.
type Server struct {
	Address string // host name, IP address or path of a Unix socket
	Port    int    // zero: none, as for a Unix socket
}

// ParseServer splits "host:port". An address without a valid port, such as a Unix socket's path, becomes Address
// unchanged.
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

// Redis records one command or pipeline. Call [Redis.End] when the reply has arrived.
type Redis struct{ operation }

type commandKey struct {
	operation string
	server    Server
}

// StartRedis begins the span and the duration of a command or pipeline that is about to be sent to server.
// The command has a span only if ctx has one.
//
// operation becomes db.operation.name and the span's name. It is the command ("GET", "MGET"), "PIPELINE" for a pipeline
// of different commands, or "PIPELINE GET" for a pipeline of one kind. It must come from the code, never from data.
// batch is the number of commands in the pipeline, and is recorded only if it exceeds 1, as the semantic conventions
// ask. Pass 1 for a single command, also for an MGET of many keys.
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

// StartSharedRedis starts a span for one reader whose commands share a pipeline with other readers' commands. batch is
// the number of this reader's commands. It records no duration, because StartRedis times the whole pipeline. If ctx has
// no sampled span, it does nothing.
func (t *Telemetry) StartSharedRedis(ctx context.Context, operation string, server Server, batch int) Redis {
	if !trace.SpanContextFromContext(ctx).IsSampled() {
		return Redis{}
	}
	s := t.commands.get(commandKey{operation, server}, t.commandSeries)
	r := Redis{t.begin(ctx, s, nil, s.spanStart)}
	r.set(semconv.DBOperationBatchSize(batch))
	return r
}

// End records the outcome. A nil reply is not an error. An error reply is reported by its leading code, such as OOM.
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
