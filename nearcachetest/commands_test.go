package nearcachetest_test

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
	"github.com/go-nearcache/nearcache/nearcachetest"
)

func TestCommentOfRedisListsItsCommands(t *testing.T) {
	source, err := os.ReadFile("redis.go")
	testutil.Check(t, err)
	documented := []string{"CLUSTER"} // it only answers that there is no cluster
	for _, row := range regexp.MustCompile(`(?m)^//\t[a-z]+ +([A-Z ]+)$`).FindAllStringSubmatch(string(source), -1) {
		documented = append(documented, strings.Fields(row[1])...)
	}
	slices.Sort(documented)

	client, err := rueidis.NewClient(nearcachetest.NewRedis(t).Option())
	testutil.Check(t, err)
	defer client.Close()
	// The error for an unknown command lists all known commands.
	err = client.Do(t.Context(), client.B().Arbitrary("UNKNOWN").Build()).Error()
	if want := "knows " + strings.Join(documented, " ") + " alone"; err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("the comment of Redis lists %s, and the server answers: %v", documented, err)
	}
}
