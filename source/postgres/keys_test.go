package postgres_test

import (
	"encoding/hex"
	"fmt"
	"net/netip"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/go-nearcache/nearcache"
)

type uuid [16]byte

func (u uuid) MarshalText() ([]byte, error) {
	return fmt.Appendf(nil, "%x-%x-%x-%x-%x", u[:4], u[4:6], u[6:8], u[8:10], u[10:]), nil
}

func (u *uuid) UnmarshalText(text []byte) error {
	_, err := hex.Decode(u[:], []byte(strings.ReplaceAll(string(text), "-", "")))
	return err
}

func keyOf[K comparable](t *testing.T, key K) string {
	t.Helper()
	text, err := new(nearcache.CacheOf[K, string]).Key(key)
	check(t, err)
	return text
}

// goKeys reads the column as a K, and returns the cache's spelling of it: alone, and as the field of a struct.
func goKeys[K comparable](t *testing.T, pool *pgxpool.Pool) (alone, field string) {
	key := value[K](t, pool, `SELECT c FROM typed`)
	if at, ok := any(&key).(*time.Time); ok {
		*at = at.UTC()
	}
	return keyOf(t, key), keyOf(t, struct {
		Column K
		Tenant string
	}{key, "a:b%"})
}

// arrayKeys is goKeys for a byte array, which pgx reads only as a slice.
func arrayKeys(t *testing.T, pool *pgxpool.Pool) (alone, field string) {
	key := [3]byte(value[[]byte](t, pool, `SELECT c FROM typed`))
	return keyOf(t, key), keyOf(t, struct {
		Column [3]byte
		Tenant string
	}{key, "a:b%"})
}

// The triggers announce both Go's and SQL's spelling of a key, and the pattern of TRUNCATE matches all that they announce.
func TestKeysMatchTypedKeys(t *testing.T) {
	pool := database(t)
	run(t, pool, `CREATE TABLE parent (); CREATE TYPE mood AS ENUM ('so:so'); CREATE DOMAIN moment AS timestamptz; CREATE DOMAIN deadline AS moment`)
	run(t, pool, `CREATE DOMAIN digest AS bytea`)
	for _, c := range []struct {
		column, literal string
		goKeys          func(*testing.T, *pgxpool.Pool) (string, string)
	}{
		{"smallint", "-7", goKeys[int16]},
		{"integer", "7", goKeys[uint32]},
		{"bigint", "-9223372036854775808", goKeys[int64]},
		{"numeric(20)", "18446744073709551615", goKeys[uint64]},
		{"numeric(9,2)", "100", goKeys[int64]},
		{"text", "a:b%3A\\ '{ü}\n", goKeys[string]},
		{"varchar(9)", "%:", goKeys[string]},
		{"char(5)", "a:", goKeys[string]},
		{"mood", "so:so", goKeys[string]},
		{"uuid", "A0EEBC99-9C0B-4EF8-BB6D-6BB9BD380A11", goKeys[uuid]},
		{"timestamptz", "2030-01-02 10:00:00.120+09", goKeys[time.Time]},
		{"deadline", "2030-01-02 10:00:00Z", goKeys[time.Time]},
		{"timestamp", "2030-01-02 10:00:00.000001", goKeys[time.Time]},
		{"date", "2030-01-02", goKeys[time.Time]},
		{"inet", "10.0.0.1", goKeys[netip.Addr]},
		{"inet", "2001:db8::1", goKeys[netip.Prefix]},
		{"cidr", "10.0.0.0/8", goKeys[netip.Prefix]},
		{"bytea", `\x00FF3a`, arrayKeys},
		{"digest", `a:%`, arrayKeys},
		{"boolean", "true", func(*testing.T, *pgxpool.Pool) (string, string) { return "true", "true:a%3Ab%25" }},
	} {
		for _, shape := range []string{"", "INHERITS (parent)"} { // statement triggers, row triggers
			run(t, pool, `DROP TABLE IF EXISTS typed; CREATE TABLE typed (c `+c.column+`, tenant text) `+shape)
			run(t, pool, `SELECT nearcache.watch('typed', 'one.%s:{c}', 'two:{c}:{tenant}')`)
			run(t, pool, `SET LOCAL timezone = 'Asia/Tokyo'; INSERT INTO typed VALUES ($$`+c.literal+`$$, 'a:b%')`)
			pool.Reset() // forgets the prepared statements of the previous type
			alone, field := c.goKeys(t, pool)
			cast := value[string](t, pool, `SELECT c::text FROM (SELECT set_config('timezone', 'UTC', true) OFFSET 0) utc, typed`)
			got := announced(t, pool, "")
			for _, want := range []string{"one.%s:" + alone, "two:" + field, "one.%s:" + cast, "two:" + cast + ":a:b%"} {
				if !slices.Contains(got, want) {
					t.Errorf("%s %s: announced %q, which lacks %q", c.column, shape, got, want)
				}
			}
			pattern := regexp.MustCompile(value[string](t, pool, `SELECT array_to_string(patterns, '|') FROM nearcache.watches`))
			for _, key := range got {
				if !pattern.MatchString(key) || pattern.MatchString(strings.Replace(key, ".%s", "x%s", 1)+"x") && strings.HasPrefix(key, "one") {
					t.Errorf("%s: the pattern %s does not fit %q", c.column, pattern, key)
				}
			}
		}
	}
}

// Names and templates are users' text, and end up in generated SQL.
func TestOddNamesAreQuoted(t *testing.T) {
	pool := database(t)
	const table = `"it's %s $$"`
	run(t, pool, `CREATE TABLE `+table+` ("a""%1$s '\" int, keys int, "r" int)`)
	run(t, pool, `SELECT nearcache.watch($1::text::regclass, $2)`, table, `$$'\%L[{a"%1$s '\}/{keys}/{r}`)
	run(t, pool, `INSERT INTO `+table+` VALUES (1, 2, 3)`)
	if got, want := announced(t, pool, ""), `$$'\%L[1/2/3`; !slices.Equal(got, []string{want}) {
		t.Errorf("announced %q, want %q", got, want)
	}
}

func TestWatchRefusesWhatItCannotEncode(t *testing.T) {
	pool := database(t)
	run(t, pool, `CREATE TYPE mood AS ENUM ('ok'); CREATE FUNCTION shout(mood) RETURNS text LANGUAGE sql AS $$ SELECT 'OK' $$;
		CREATE CAST (mood AS text) WITH FUNCTION shout; ALTER TABLE users ADD mood mood, ADD day date`)
	refusals := map[string]string{"user:{mood}": "its own cast to text", "user:{day}{day}{day}{day}{day}": "more than four columns"}
	if value[int](t, pool, `SELECT current_setting('server_version_num')::int`) >= 180000 { // the first version with virtual columns
		run(t, pool, `ALTER TABLE users ADD login text GENERATED ALWAYS AS (lower(name))`)
		refusals["user:{login}"] = "is virtual"
	}
	for template, want := range refusals {
		if _, err := pool.Exec(t.Context(), `SELECT nearcache.watch('users', $1)`, template); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("watch with %s: %v, want %q", template, err, want)
		}
	}
}
