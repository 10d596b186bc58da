package manual_test

import (
	"regexp"
	"slices"
	"strings"
	"testing"
)

// A writingBlock is a Go block of the manual that writes or invalidates.
type writingBlock struct {
	page, marker string   // the marker is a text that no other writing block of the page has
	recipes      []string // the functions in testdata/badday that call the block
	sources      []string // the functions there that start a source of rows
	wrapper      string   // for a block of statements, the signature of the function around it
}

var (
	onFiles     = []string{"folder"}
	onPostgres  = []string{"postgreSQL"}
	onDatabases = []string{"postgreSQL", "mariaDB"} // MariaDB needs a transaction
)

// writingBlocks is the table of TestBadDays and TestBadDaysOnDatabases.
var writingBlocks = []writingBlock{
	{"docs/guide.md", "func rename(", []string{"guideRename"}, onDatabases, ""},
	{"docs/guide.md", "func serveRename(", []string{"guideHandler"}, onPostgres, ""},
	{"docs/keys.md", "func addOrder(", []string{"listInsert"}, onPostgres, ""},
	{"docs/writes.md", "func renameHotRow(", []string{"hotRow"}, onPostgres, ""},
	{"docs/writes.md", "func renameAndCommit(", []string{"explicitCommit"}, onPostgres, ""},
	{"docs/writes.md", "func renameInContext(", []string{"joinedRename"}, onPostgres, ""},
	{"docs/calls.md", "func changeName(", []string{"lockedRow"}, onPostgres, ""},
	{"docs/writes.md", "func save(", []string{"gormSave", "nestedSave", "gormTags", "nestedTags"}, onDatabases, ""},
	{"docs/writes.md", "func moveTeam(", []string{"gormCondition"}, onDatabases, ""},
	{"docs/postgres.md", "func handleEvent(", []string{"binlogEvent"}, onFiles, ""},
	{"docs/removing.md", "func erase(", []string{"erasure"}, onPostgres, ""},
	{"docs/calls.md", "config.Store =", []string{"storeRow", "removeRow"}, onPostgres, "setWriteThrough()"},
	{"docs/calls.md", "users.Update(", []string{"updateRow"}, onPostgres, "trimName(ctx context.Context) (err error)"},
	{"docs/keys.md", "tagged.InvalidateTag(", []string{"tag"}, onFiles, "invalidateTenant(ctx context.Context) (err error)"},
	{"docs/derived.md", "func renameInBoth(", []string{"computedItem"}, onPostgres, ""},
	{"docs/calls.md", "users.GetMany(", []string{"everydayCalls"}, onFiles, "readAndInvalidate(ctx context.Context) (err error)"},
	{"docs/calls.md", "func logIn(", []string{"newLogin"}, onFiles, ""},
	{"docs/calls.md", "func renew(", []string{"renewal"}, onFiles, ""},
	{"docs/calls.md", "func setTheme(", []string{"changedLogin"}, onFiles, ""},
	{"docs/calls.md", "func logOut(", []string{"endedLogin"}, onFiles, ""},
	{"docs/reads.md", "func revoke(", []string{"revokedLogin"}, onFiles, ""},
	{"docs/reads.md", "func renameOnAllNodes(", []string{"visibleRename"}, onPostgres, ""},
	{"docs/removing.md", "func emptyUsers(", []string{"emptying"}, onFiles, ""},
	{"docs/operations.md", "func handleRename(", []string{"frozenHandler"}, onPostgres, ""},
	{"docs/adopting.md", "// replaces DEL", []string{"cacheAside"}, onFiles, "adopt(ctx context.Context) (err error)"},
	{"docs/adopting.md", "func userChanged(", []string{"oldChannel"}, onFiles, ""},

	// These blocks are not the write path of a service.
	{page: "README.md", marker: "users.Get(ctx, 42)"},       // it has no write of a row; TestPrograms runs it
	{page: "README.md", marker: "func main("},               // its database is a local variable; TestPrograms runs it
	{page: "docs/postgres.md", marker: "postgres.Install("}, // a migration; source/postgres tests the relay's faults
}

var writingCall = regexp.MustCompile(
	`(\.(Set|SetMany|Update\w*|Touch|Del|Delete\w*|Invalidate\w*|Forget|Clear|Flush|Exec|ExecContext|Save|Create)|\brename)\(`)

// writingCode returns the Go blocks of a page that write or invalidate, except for those that are tests.
func writingCode(t *testing.T, page string) []string {
	t.Helper()
	return slices.DeleteFunc(matches("(?s)```go\n(.*?)```", read(t, page)), func(code string) bool {
		writes := writingCall.MatchString(strings.ReplaceAll(code, "Header().Set(", ""))
		return !writes || strings.Contains(code, "*testing.T")
	})
}

func (b writingBlock) code(t *testing.T) string {
	t.Helper()
	found := slices.DeleteFunc(writingCode(t, b.page), func(code string) bool { return !strings.Contains(code, b.marker) })
	if len(found) != 1 {
		t.Fatalf("%s has %d writing blocks with %q, want one: correct writingBlocks", b.page, len(found), b.marker)
	}
	return found[0]
}

func TestBadDaysCoverEachWritingBlock(t *testing.T) {
	t.Parallel()
	covered := make(map[string]bool)
	for _, block := range writingBlocks {
		covered[block.code(t)] = true
	}
	for _, page := range files(t, ".md") {
		if page != "README.md" && !strings.HasPrefix(page, "docs/") {
			continue
		}
		for _, code := range writingCode(t, page) {
			if !covered[code] {
				t.Errorf("this block of %s writes or invalidates, so it needs a row in writingBlocks:\n%s", page, code)
			}
		}
	}
}
