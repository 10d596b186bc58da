package recipes

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/redis/rueidis"
)

var testKeys = aws.Credentials{AccessKeyID: "KEYID", SecretAccessKey: "secret", SessionToken: "a/session+token="}

func userWith(keys aws.Credentials, err error) ElastiCacheUser {
	provider := aws.CredentialsProviderFunc(func(context.Context) (aws.Credentials, error) { return keys, err })
	return ElastiCacheUser{Cache: "My-Cache", User: "my-user", AWS: aws.Config{Region: "eu-west-1", Credentials: provider}}
}

// documentedSignature follows AWS's description of Signature Version 4, without the SDK. The query must be sorted.
func documentedSignature(host, query string) string {
	const scope = "20000101/eu-west-1/elasticache/aws4_request" // the day on which synctest's clock starts
	sign := func(key []byte, text string) []byte {
		mac := hmac.New(sha256.New, key)
		mac.Write([]byte(text))
		return mac.Sum(nil)
	}
	key := []byte("AWS4" + testKeys.SecretAccessKey)
	for part := range strings.SplitSeq(scope, "/") {
		key = sign(key, part)
	}
	request := fmt.Sprintf("GET\n/\n%s\nhost:%s\n\nhost\n%x", query, host, sha256.Sum256(nil))
	text := fmt.Sprintf("AWS4-HMAC-SHA256\n20000101T000000Z\n%s\n%x", scope, sha256.Sum256([]byte(request)))
	return fmt.Sprintf("%x", sign(key, text))
}

func TestElastiCacheTokenHasTheDocumentedFormat(t *testing.T) {
	const signing = "&X-Amz-Algorithm=AWS4-HMAC-SHA256" +
		"&X-Amz-Credential=KEYID%2F20000101%2Feu-west-1%2Felasticache%2Faws4_request" +
		"&X-Amz-Date=20000101T000000Z&X-Amz-Expires=900" +
		"&X-Amz-Security-Token=a%2Fsession%2Btoken%3D&X-Amz-SignedHeaders=host"
	for serverless, query := range map[bool]string{
		false: "Action=connect&User=my-user" + signing,
		true:  "Action=connect&ResourceType=ServerlessCache&User=my-user" + signing,
	} {
		synctest.Test(t, func(t *testing.T) {
			user := userWith(testKeys, nil)
			user.Serverless = serverless
			got, err := user.Credentials(rueidis.AuthCredentialsContext{})
			check(t, err)
			want := "my-cache/?" + query + "&X-Amz-Signature=" + documentedSignature("my-cache", query)
			if got.Username != "my-user" || got.Password != want {
				t.Errorf("got the user %q and the token\n%s\nwant my-user and\n%s", got.Username, got.Password, want)
			}
		})
	}
}

func TestElastiCacheTokenIsRenewedBeforeItsKeysExpire(t *testing.T) {
	for keysLeft, want := range map[time.Duration]time.Duration{
		time.Hour:        450 * time.Second,
		2 * time.Minute:  time.Minute,
		time.Millisecond: time.Second,
	} {
		synctest.Test(t, func(t *testing.T) {
			keys := testKeys
			keys.CanExpire, keys.Expires = true, time.Now().Add(keysLeft)
			got, err := userWith(keys, nil).Credentials(rueidis.AuthCredentialsContext{})
			check(t, err)
			if wait := time.Until(got.RefreshAfter); wait != want {
				t.Errorf("with keys that last for %v, the renewal is due after %v, want %v", keysLeft, wait, want)
			}
		})
	}
}

func TestElastiCacheUserReportsWhatIsMissing(t *testing.T) {
	denied := errors.New("no role")
	if _, err := userWith(testKeys, denied).Credentials(rueidis.AuthCredentialsContext{}); !errors.Is(err, denied) {
		t.Errorf("got %v, want the error of the provider", err)
	}
	user := userWith(testKeys, nil)
	user.AWS.Region = ""
	if _, err := user.Credentials(rueidis.AuthCredentialsContext{}); !strings.Contains(fmt.Sprint(err), "AWS.Region") {
		t.Errorf("got %v, want an error that names the region", err)
	}
}

func TestElastiCacheUserLeavesTheTimeoutToItsCaller(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		user := userWith(testKeys, nil)
		user.AWS.Credentials = aws.CredentialsProviderFunc(func(ctx context.Context) (aws.Credentials, error) {
			time.Sleep(20 * time.Second)
			return testKeys, ctx.Err()
		})
		if _, err := user.Credentials(rueidis.AuthCredentialsContext{}); err != nil {
			t.Error(err)
		}
	})
}
