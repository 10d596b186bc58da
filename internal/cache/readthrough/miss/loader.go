package miss

import (
	"context"
	"log/slog"

	"github.com/go-nearcache/nearcache/internal/values/erased"
)

// The two kinds of loader are interfaces, because wrapping a typed function in a closure would cost each hit of GetFunc
// or GetManyFunc an allocation. Both get the user's keys.

// A KeyLoader loads one item.
type KeyLoader interface {
	Load(ctx context.Context, key string) (erased.Value, error)
}

// A BatchLoader loads several items. It may modify the keys.
type BatchLoader interface {
	LoadMany(ctx context.Context, keys []string) (map[string]erased.Value, error)
}

// An OwnLoader is the loader that a reader has passed with its call. At most one field is set.
type OwnLoader struct {
	Key   KeyLoader
	Batch BatchLoader
}

// Exists reports whether the reader has passed a loader.
func (l OwnLoader) Exists() bool { return l.Key != nil || l.Batch != nil }

// MaxBatch is the most keys that one call of LoadMany gets, because databases limit the length of a key list.
const MaxBatch = 500

// Refreshes reports whether a reader can start a refresh. That needs the reader's own loader or the cache's.
func (s *Spec) Refreshes(own OwnLoader) bool {
	return own.Exists() || s.Loads() || s.Extends
}

// Errors converts between the program's errors and the pipeline's errors. Inside the pipeline, only ErrNotFound means
// that an item does not exist. A program may use its own error for that, such as sql.ErrNoRows.
type Errors interface {
	OfLoad(error) error    // converts the error of a KeyLoader, on the loader's goroutine
	IsOfOneRow(error) bool // whether an error of LoadMany may mean that just one key was not found
	ForReader(error) error // converts the error that a user's read returns for a key

	// OfLoadMany splits the error of a BatchLoader, on the loader's goroutine. byKey holds the errors of single keys,
	// and rest applies to all other keys without a value.
	OfLoadMany(cache string, err error, keys []string) (byKey map[string]error, rest error)

	// FailsWholeCall reports whether that error has a failure that names none of the keys.
	FailsWholeCall(err error, keys []string) bool

	// IsUndeclaredAbsence reports whether a failure is a database library's error for a missing row, although the
	// program has declared no error of its own.
	IsUndeclaredAbsence(error) bool

	// Describe returns the log attributes of a loader's failure.
	Describe(error) []slog.Attr
}
