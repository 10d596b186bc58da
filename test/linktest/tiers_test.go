package linktest

import (
	"errors"
	"fmt"
	"regexp"
	"strings"
	"testing"
)

const maxLimits = 6 // see "The manual" in CONTRIBUTING.md

// listedPage matches the link with which a row of the index begins.
var listedPage = regexp.MustCompile(`(?m)^\| \[[^]]+\]\(([\w-]+\.md)\)`)

// checkLimits accepts a page without limits, or one that ends with a short list of them.
func checkLimits(page string) error {
	_, limits, _ := strings.Cut(page, "\n## Limits")
	if strings.Contains(limits, "\n#") {
		return errors.New("a section follows the limits")
	}
	if count := strings.Count(limits, "\n- "); count > maxLimits {
		return fmt.Errorf("it has %d limits, want at most %d: move the rarest to a design page", count, maxLimits)
	}
	return nil
}

func TestEverydayPagesEndWithFewLimits(t *testing.T) {
	t.Parallel()
	pages := files(t, ".md")
	_, tier, _ := strings.Cut(pages["docs/README.md"], "\n## Everyday\n")
	tier, _, _ = strings.Cut(tier, "\n## ")
	rows := listedPage.FindAllStringSubmatch(tier, -1)
	if len(rows) == 0 {
		t.Fatal("the index has no everyday pages: does the test still know its tiers?")
	}
	for _, row := range rows {
		if err := checkLimits(pages["docs/"+row[1]]); err != nil {
			t.Errorf("docs/%s: %v", row[1], err)
		}
	}
}

func TestCheckLimits(t *testing.T) {
	t.Parallel()
	full := "# Page\n\n## Limits\n" + strings.Repeat("\n- A limit.", maxLimits)
	for page, valid := range map[string]bool{
		full:                      true,
		full + "\n- One more.":    false,
		full + "\n\n## A feature": false,
	} {
		if err := checkLimits(page); (err == nil) != valid {
			t.Errorf("got %v, want valid = %t, for\n%s", err, valid, page)
		}
	}
}
