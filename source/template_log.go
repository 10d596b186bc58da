package source

import (
	"context"
	"log/slog"
	"strings"

	"github.com/go-nearcache/nearcache/internal/base/relay"
)

// causeMarks are the reasons for which the database invalidates a whole template although no trigger has fired. It
// appends the mark to the template's pattern. A mark is an empty group, so it changes no match in any release.
var causeMarks = map[string]string{
	"(?P<table>)":     "the table was dropped",
	"(?P<triggers>)":  "the table's triggers were disabled, changed or restored",
	"(?P<partition>)": "a partition was dropped, detached, added or rewritten",
}

// logTemplateDeletion logs a step that has deleted keys by a template's pattern, or has ended such a deletion. The
// pattern may match keys of other programs, whose owners need to find out what has deleted them.
func logTemplateDeletion(ctx context.Context, logger *slog.Logger, sweep *relay.Sweep) {
	scansByPattern := sweep.Pattern != "" && len(sweep.Scopes) > 0
	if !scansByPattern || sweep.Deleted == 0 && !sweep.Done {
		return
	}
	logger = logger.With(slog.Int64("deleted", sweep.Deleted), slog.Bool("done", sweep.Done))
	for mark, cause := range causeMarks {
		if pattern, ok := strings.CutSuffix(sweep.Pattern, mark); ok {
			logger.WarnContext(ctx, "nearcache: a table has changed without a trigger, so the relay deletes its keys by pattern",
				slog.String("pattern", pattern), slog.String("cause", cause),
				slog.String("remedy", "check nearcache.problems(), and keep other programs' keys out of the pattern"))
			return
		}
	}
	logger.InfoContext(ctx, "nearcache: the relay deletes a table's keys by pattern",
		slog.String("pattern", sweep.Pattern), slog.String("cause", "TRUNCATE, or a change of the table's definition"))
}
