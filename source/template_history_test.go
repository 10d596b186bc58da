package source

import (
	"strings"
	"testing"

	"github.com/go-nearcache/nearcache/internal/base/lists"
	"github.com/go-nearcache/nearcache/internal/base/relay"
)

func TestWhichCachesHaveLostTheirTemplates(t *testing.T) {
	// Each field is a list. * is a column, and ! marks a new loss.
	type step struct{ caches, templates, lost string }
	for name, steps := range map[string][]step{
		"lost and restored": {{"a:", "a:*", ""}, {"a:", "b:*", "a:!"}, {"a:", "", "a:"}, {"a:", "a:*", ""}, {"a:", "", "a:!"}},
		"never watched":     {{"a:", "b:*", ""}, {"a:", "", ""}},
		"changed":           {{"a:", "a:*", ""}, {"a:", "a:v2:*", ""}},
		"one of two":        {{"a:", "a:* a:*:card", ""}, {"a:", "a:*", ""}},
		"no column":         {{"a:", "a:all", ""}, {"a:", "", "a:!"}},
		"closed":            {{"a:", "a:*", ""}, {"a:", "", "a:!"}, {"", "", ""}, {"a:", "", ""}},
		"opened later":      {{"", "a:*", ""}, {"a:", "a:*", ""}, {"a:", "", "a:!"}},
		"outer cache":       {{"a: a:b:", "a:* a:b:*", ""}, {"a: a:b:", "a:b:*", "a:!"}},
		"inner cache":       {{"a: a:b:", "a:* a:b:*", ""}, {"a: a:b:", "a:*", "a:b:!"}},
		"inner cache opens": {{"a:", "a:b:*", ""}, {"a: a:b:", "a:b:*", ""}},
		"tenant in prefix":  {{"t:7:a: t:7:b:", "t:*:a:* t:*:b:*", ""}, {"t:7:a: t:7:b:", "t:*:b:*", "t:7:a:!"}},
	} {
		var history templateHistory
		for i, step := range steps {
			caches := lists.Map(strings.Fields(step.caches), func(prefix string) relay.Cache {
				return relay.Cache{Prefix: prefix}
			})
			templates := lists.Map(strings.Fields(step.templates), func(text string) relay.Template {
				return relay.Template{Literals: strings.Split(text, "*")}
			})
			lost := lists.Map(history.update(caches, templates), func(loss templateLoss) string {
				if loss.isNew {
					return loss.cache.Prefix + "!"
				}
				return loss.cache.Prefix
			})
			if got := strings.Join(lost, " "); got != step.lost {
				t.Errorf("%s, step %d: lost %q, want %q", name, i, got, step.lost)
			}
		}
	}
}
