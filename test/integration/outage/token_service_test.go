package outage_test

import (
	"errors"
	"testing"
	"time"

	"github.com/redis/rueidis"

	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

func TestStartWithoutRedisOutlastsTheTokenService(t *testing.T) {
	for name, delay := range map[string]time.Duration{"failing": 0, "slow": 7 * time.Second} {
		RunVirtual(t, name, func(t *testing.T) {
			options, back := OptionsFor(StartMemory(t)), time.Now().Add(20*time.Second)
			options.StartWithoutRedis = true
			options.Redis.AuthCredentialsFn = func(rueidis.AuthCredentialsContext) (rueidis.AuthCredentials, error) {
				if time.Now().Before(back) {
					time.Sleep(delay)
					return rueidis.AuthCredentials{}, errors.New("503 Service Unavailable")
				}
				return rueidis.AuthCredentials{Password: "token"}, nil
			}
			client := Open(t, options)
			Mentions(t, errors.New(client.Health().Reason), "AuthCredentialsFn")
			time.Sleep(time.Minute)
			if health := client.Health(); !health.Ready {
				t.Errorf("not ready: %s", health.Reason)
			}
		})
	}
}
