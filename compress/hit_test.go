package compress_test

import (
	"context"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/compress"
	"github.com/go-nearcache/nearcache/internal/testenv/virtualtime"
	"github.com/go-nearcache/nearcache/nearcachetest"
)

func TestCompressedJSONIsCopiedAndNotDecoded(t *testing.T) {
	t.Parallel()
	forEachJSONCodec(t, "pointer", func(t *testing.T, codec nearcache.Codec[*account]) {
		client := nearcachetest.NewRedis(t).NewClient(t, nearcache.Options{})
		cache := must(nearcache.New(client, nearcache.Config[*account]{Prefix: "row:", Codec: codec, TTL: time.Hour}))
		if way := cache.Explain(t.Context(), "1").Values; way != "copied" {
			t.Errorf("values are %s", way)
		}
	})
}

// A short frame must not hide that each hit decodes a long text.
func TestDecodedValueCountsWithoutItsCompression(t *testing.T) {
	t.Parallel()
	virtualtime.Test(t, func(t *testing.T) {
		var log strings.Builder
		warnings := slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelWarn}))
		text := strings.Repeat("a", 20*compress.DefaultThreshold)
		client := nearcachetest.NewRedis(t).NewClient(t, nearcache.Options{Logger: warnings})
		cache := must(nearcache.New(client, nearcache.Config[document]{
			Prefix: "row:", Codec: compressed(nearcache.JSON[document]()),
			Load: func(context.Context, string) (document, error) { return document{map[string]any{"text": text}}, nil },
		}))
		for range 4 {
			fields := must(cache.Get(t.Context(), "1")).fields
			if fields["text"] != text {
				t.Fatal("another reader has cleared the value")
			}
			clear(fields)
			time.Sleep(time.Second)
		}
		if !strings.Contains(log.String(), "ShareValues") {
			t.Errorf("the log has no warning: %s", &log)
		}
	})
}
