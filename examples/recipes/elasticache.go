package recipes

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	sigv4 "github.com/aws/aws-sdk-go-v2/aws/signer/v4"
	"github.com/redis/rueidis"
)

const (
	elastiCacheTokenLifetime = 15 * time.Minute // the longest that ElastiCache accepts

	// awsCredentialsTimeout only ends a request that hangs. A connection waits for Redis.Dialer.Timeout, and a later
	// result serves the next connection.
	awsCredentialsTimeout = time.Minute
)

// An ElastiCacheUser logs in with IAM, which needs TLS. This code follows AWS's documented format of the token, but has
// not run against ElastiCache.
type ElastiCacheUser struct {
	Cache      string // the ID of the replication group, or the name of a serverless cache; not its endpoint
	Serverless bool
	User       string     // the user's ID, which must equal its name
	AWS        aws.Config // supplies the region and the credentials
}

// Credentials is a function for Options.Redis.AuthCredentialsFn. It needs no cache and no retries, because nearcache has
// both. Each renewal also restarts the 12 hours after which ElastiCache would close a connection.
func (u ElastiCacheUser) Credentials(rueidis.AuthCredentialsContext) (none rueidis.AuthCredentials, _ error) {
	if u.Cache == "" || u.User == "" || u.AWS.Region == "" || u.AWS.Credentials == nil {
		return none, errors.New("an ElastiCacheUser needs Cache, User, AWS.Region and AWS.Credentials")
	}
	ctx, cancel := context.WithTimeout(context.Background(), awsCredentialsTimeout)
	defer cancel()
	keys, err := u.AWS.Credentials.Retrieve(ctx)
	if err != nil {
		return none, fmt.Errorf("get AWS credentials: %w", err)
	}
	now := time.Now()
	token, err := u.sign(ctx, keys, now)
	if err != nil {
		return none, fmt.Errorf("sign the token for ElastiCache: %w", err)
	}
	lifetime := elastiCacheTokenLifetime
	if keys.CanExpire { // a token ends with the keys that have signed it
		lifetime = min(lifetime, keys.Expires.Sub(now))
	}
	// Renew halfway, but do not spin while the SDK returns keys that are about to expire.
	renewal := now.Add(max(lifetime/2, time.Second))
	return rueidis.AuthCredentials{Username: u.User, Password: token, RefreshAfter: renewal}, nil
}

// sign returns the token: a presigned URL without its scheme. Nobody sends that request.
func (u ElastiCacheUser) sign(ctx context.Context, keys aws.Credentials, now time.Time) (string, error) {
	query := url.Values{
		"Action":        {"connect"},
		"User":          {u.User},
		"X-Amz-Expires": {strconv.Itoa(int(elastiCacheTokenLifetime.Seconds()))},
	}
	if u.Serverless {
		query.Set("ResourceType", "ServerlessCache")
	}
	host := strings.ToLower(u.Cache) // ElastiCache stores names in lower case
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+host+"/?"+query.Encode(), nil)
	if err != nil {
		return "", err
	}
	emptyBodyHash := fmt.Sprintf("%x", sha256.Sum256(nil))
	signed, _, err := sigv4.NewSigner().PresignHTTP(ctx, keys, request, emptyBodyHash, "elasticache", u.AWS.Region, now)
	return strings.TrimPrefix(signed, "http://"), err
}
