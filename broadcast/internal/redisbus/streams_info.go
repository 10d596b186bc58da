package redisbus

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/wire/reply"
)

// firstID is the position before every entry.
const firstID = "0-0"

// streamInfo is the parsed reply to XINFO STREAM.
type streamInfo struct {
	lastID  string // ID of the last entry ever added
	firstID string // ID of the oldest entry that still exists
	length  uint64
	added   uint64 // entries ever added
	counted bool   // the reply has entries-added, as from Redis 7, so the field added is valid
	repeats int    // combined size of the first and the last frame, which the reply includes
	missing bool   // there is no such stream
}

// noStream is the info of a stream that does not exist.
var noStream = streamInfo{lastID: firstID, firstID: firstID, counted: true, missing: true}

// beginsAfter guesses whether entries after position were trimmed, for Redis 6.2, which does not count the added
// entries. It reports true if the stream's oldest entry is later than position. That is a false alarm if the oldest
// entry directly follows position, but an extra gap is safer than a missed loss.
func (i streamInfo) beginsAfter(position string) bool {
	if i.length == 0 {
		return compareIDs(i.lastID, position) > 0
	}
	return position != firstID && compareIDs(i.firstID, position) > 0
}

// another reports whether the stream was deleted and recreated since a listener read index entries, up to position. If
// the oldest entry is later than position, the original stream must have removed at least those index entries. A lower
// count of removed entries proves that the stream is new.
func (i streamInfo) another(position string, index uint64) bool {
	if i.length == 0 {
		return i.added == index && compareIDs(i.lastID, position) > 0
	}
	return compareIDs(i.firstID, position) > 0 && i.added-min(i.added, i.length) < index
}

// infoOf parses the reply to XINFO STREAM.
func infoOf(message rueidis.RedisMessage) (streamInfo, error) {
	info := streamInfo{lastID: firstID, firstID: firstID}
	if err := message.Error(); err != nil {
		if reply.Is(err, reply.NoSuchKey) {
			return noStream, nil
		}
		return info, redisError(err)
	}
	fields, err := message.AsMap()
	if err != nil {
		return info, fmt.Errorf("broadcast: XINFO STREAM: %w", err)
	}
	number := func(name string) uint64 {
		field := fields[name]
		n, parseErr := field.AsUint64()
		if parseErr != nil && err == nil {
			err = fmt.Errorf("broadcast: XINFO STREAM: %s: %w", name, parseErr)
		}
		return n
	}
	info.length = number("length")
	if _, info.counted = fields["entries-added"]; info.counted {
		info.added = number("entries-added")
	}
	last := fields["last-generated-id"]
	if info.lastID, err = last.ToString(); err != nil {
		return info, fmt.Errorf("broadcast: XINFO STREAM: last-generated-id: %w", err)
	}
	if first, ok := fields["first-entry"]; ok && first.IsArray() {
		entry, err := first.AsXRangeSlice()
		if err != nil {
			return info, fmt.Errorf("broadcast: XINFO STREAM: first-entry: %w", err)
		}
		info.firstID, info.repeats = entry.ID, len(entryFrame(entry))
	}
	if last, ok := fields["last-entry"]; ok && last.IsArray() {
		entry, _ := last.AsXRangeSlice() // ignore the error: only the entry's size is needed
		info.repeats += len(entryFrame(entry))
	}
	return info, nil
}

// compareIDs compares two stream IDs of the form "milliseconds-sequence".
func compareIDs(a, b string) int {
	aTime, aCount := splitID(a)
	bTime, bCount := splitID(b)
	return cmp.Or(cmp.Compare(aTime, bTime), cmp.Compare(aCount, bCount))
}

func splitID(id string) (time, count uint64) {
	left, right, _ := strings.Cut(id, "-")
	time, _ = strconv.ParseUint(left, 10, 64)
	count, _ = strconv.ParseUint(right, 10, 64)
	return time, count
}
