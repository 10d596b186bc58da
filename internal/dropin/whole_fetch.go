package dropin

import (
	"cmp"
	"context"
	"slices"
	"strconv"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/base/background"
	"github.com/go-nearcache/nearcache/internal/base/lists"
)

const (
	maxWholeBytes = 16 << 20 // in Redis, and in L1
	bytesPerField = 96       // in whole.fields, beside the field's name and value

	// A page has about this size at most, so that one command holds up Redis and its connection only briefly.
	pageFields, pageBytes = 1000, 256 << 10
)

// A wholeFetch reads a hash or set into a new entry, on the node's own connections. It follows no redirection, because
// only the key's tracked server may fill L1.
type wholeFetch struct {
	cache *Cache
	miss  *Miss // has the key's server and token; its ttl falls to the shortest TTL seen so far
	entry *entry
	whole *whole
	count int64 // the number of fields, according to Redis
	bytes int64 // of the fields read so far
	limit int64 // of bytes
	brief bool  // a field may have a TTL that Redis has not shown
}

func (c *Cache) newWholeFetch(key string, of *wholeType, ttl time.Duration) *wholeFetch {
	m := c.newMiss([]string{wholeCommand, key}, 1, key, ttl, false)
	return &wholeFetch{
		cache: c,
		miss:  m,
		entry: new(entry),
		whole: &whole{of: of, began: m.began, beganMilli: c.config.Messages.UnixMilli(m.began)},
		limit: min(bytesPerKey(c.config.MaxBytes), maxWholeBytes),
	}
}

// run copies the key into L1, if the paid misses cover that. It returns the price of the next attempt, and whether this
// attempt has spent the misses. A failure, such as a refusal of the ACL, doubles the price.
func (f *wholeFetch) run(ctx context.Context, paid int64) (price int64, spent bool) {
	estimate, ok := f.probe(ctx)
	price = estimate / bytesPerMiss
	switch {
	case !ok || estimate >= f.limit:
		return max(price, 2*paid), false
	case price > paid:
		return price, false
	}
	complete := f.scan(ctx, min(1+f.count*pageBytes/(estimate+1), pageFields))
	price = max(price, f.bytes/bytesPerMiss) // the samples may have missed a large value
	stored := complete && f.store()
	if invalidated := !f.miss.token.Current(); stored || invalidated {
		return price, true
	}
	return max(price, 2*paid), true
}

// probe asks for the key's size, its number of fields and its TTL. It returns an estimate of the copy's bytes.
func (f *wholeFetch) probe(ctx context.Context) (estimate int64, ok bool) {
	m := f.miss
	questions := []Question{
		{Parts: []string{"MEMORY", "USAGE", m.Key, "SAMPLES", strconv.Itoa(pageFields)}, KeyAt: 2},
		{Parts: []string{f.whole.of.count, m.Key}, KeyAt: 1},
		{Parts: []string{"PTTL", m.Key}, KeyAt: 1},
	}
	if f.sendPending(ctx) != nil || f.ask(ctx, questions) != nil {
		return 0, false
	}
	inRedis, _ := questions[0].Answer.(int64) // nil for an absent key, whose copy is empty
	f.count, _ = questions[1].Answer.(int64)
	m.PTTL, _ = questions[2].Answer.(int64)
	f.entry.expiry.set(m.PTTL)
	return max(inRedis, f.count*bytesPerField), true
}

// scan reads the fields and their TTLs, a page at a time. It gives up after an error, an invalidation or an expiry, and
// at the limit of bytes.
func (f *wholeFetch) scan(ctx context.Context, perPage int64) (complete bool) {
	f.whole.fields = make(map[string]any, f.count)
	for cursor := "0"; f.miss.token.Current(); {
		next, names, ok := f.readPage(ctx, cursor, perPage)
		if !ok || f.bytes >= f.limit || !f.readTTLs(ctx, names) {
			return false
		}
		if next == "0" {
			// HSCAN skips a field that has expired, but HLEN counts it until Redis has removed it.
			return int64(len(f.whole.fields)) == f.count
		}
		cursor = next
	}
	return false
}

// readPage adds the fields of one page to the copy. It returns the next cursor, and the names of those fields.
func (f *wholeFetch) readPage(ctx context.Context, cursor string, size int64) (next string, names []string, ok bool) {
	of := f.whole.of
	scan := []Question{{Parts: []string{of.scan, f.miss.Key, cursor, "COUNT", strconv.FormatInt(size, 10)}, KeyAt: 1}}
	err := f.ask(ctx, scan)
	page, _ := scan[0].Answer.([]any)
	if err != nil || len(page) != 2 {
		return "", nil, false
	}
	elements, _ := page[1].([]any)
	for field := range slices.Chunk(elements, of.stride) {
		name, _ := field[0].(string)
		var value any
		if len(field) > 1 {
			value = field[1]
		}
		text, _ := value.(string)
		f.whole.fields[name] = value
		f.bytes += int64(bytesPerField + len(name) + len(text))
		names = append(names, name)
	}
	next, ok = page[0].(string)
	return next, names, ok
}

// readTTLs lets the copy expire with the first of these fields: see fields.go. It reports false if one has expired.
func (f *wholeFetch) readTTLs(ctx context.Context, names []string) bool {
	if len(names) == 0 {
		return true
	}
	m, support := f.miss, &f.cache.fieldSupport
	m.askAboutFields(support, append([]string{f.whole.of.reader, m.Key}, names...))
	_ = f.ask(ctx, m.Questions) // fieldTTL interprets the errors
	allExist := &Reply{Value: true, Shard: m.Server.ShardFor(m.Key, true)}
	left, brief := m.fieldTTL(support, allExist)
	m.ttl = left
	f.brief = f.brief || brief
	m.Questions, m.fields, m.guessed = nil, nil, false
	return left > 0
}

// store replaces the key's entry, because the copy makes most of its replies redundant. It reports whether L1 has
// accepted the copy.
func (f *wholeFetch) store() bool {
	c, m, e := f.cache, f.miss, f.entry
	left := c.limitLifetime(m, m.ttl, f.brief)
	if left <= 0 || !c.mayStore(m) || !c.stillTracked(m, m.Server.ShardFor(m.Key, true)) {
		return false
	}
	f.whole.count = f.count
	e.first.command, e.first.value = wholeCommand, f.whole
	e.first.size, e.first.deadline = int32(f.bytes), m.began.Add(left)
	e.first.mark(wasHit) // admission has no history of a copy
	if f.brief {
		e.first.mark(isBrief)
	}
	e.lastTouch = c.touch.Round()

	stripe := c.misses.lock(m.hash)
	defer stripe.Unlock()
	f.whole.arrived = c.Stamp() // under the lock, so it is later than all observations of the replaced entry
	e.order.observe(f.whole.arrived)
	return publish(c.view, m.hash, m.token, e, &e.first)
}

// sendPending delivers a pending deletion of the key. Otherwise the copy would hold what this node has deleted.
func (f *wholeFetch) sendPending(ctx context.Context) error {
	ctx, cancel := background.WithTimeout(ctx, f.cache.servers.RemoteTimeout)
	defer cancel()
	return f.cache.SendPending(ctx, []string{f.miss.Key})
}

// ask sends commands to the key's server in one round trip, and charges the allowance. It returns the first error.
func (f *wholeFetch) ask(ctx context.Context, questions []Question) (err error) {
	if len(questions) == 0 {
		return nil
	}
	ctx, cancel := background.WithTimeout(ctx, f.cache.servers.RemoteTimeout)
	defer cancel()
	f.cache.allowance.overdraw(len(questions))
	redis := f.miss.Server.Send.Redis
	commands := lists.Map(questions, func(q Question) rueidis.Completed {
		return redis.B().Arbitrary(q.Parts[:q.KeyAt]...).Keys(q.Parts[q.KeyAt]).Args(q.Parts[q.KeyAt+1:]...).ReadOnly()
	})
	for i, result := range redis.DoMulti(ctx, commands...) {
		if answer, failure := result.ToAny(); !rueidis.IsRedisNil(failure) {
			questions[i].Answer, questions[i].Err = answer, failure
			err = cmp.Or(err, failure)
		}
	}
	return err
}
