package main

import (
	"bufio"
	"errors"
	"fmt"
	"net"
	"strconv"
	"strings"
	"sync"
	"time"
)

// A tap records the commands that the shards execute. The times are those of Redis, which uses this machine's clock.
type tap struct {
	mu        sync.Mutex
	commands  int
	deletions map[string]deletions
}

// deletions describes all DEL commands of one key.
type deletions struct {
	first, last  time.Time
	count, shard int
}

// listen records the commands of a shard until stop is called.
func (t *tap) listen(shard int, address string) (stop func() error, err error) {
	conn, err := net.Dial("tcp", address)
	if err != nil {
		return nil, err
	}
	if _, err := fmt.Fprint(conn, "MONITOR\r\n"); err != nil {
		return nil, errors.Join(err, conn.Close())
	}
	go func() {
		for lines := bufio.NewScanner(conn); lines.Scan(); {
			t.record(shard, lines.Text())
		}
	}()
	return conn.Close, nil
}

// record takes a line of MONITOR, such as:
//
//	+1700000000.123456 [0 127.0.0.1:50000] "DEL" "user:1"
func (t *tap) record(shard int, line string) {
	const timeField, commandField = 0, 3
	fields := strings.Fields(line)
	if len(fields) <= commandField {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.commands++
	micros, err := strconv.ParseInt(strings.Replace(fields[timeField], ".", "", 1), 10, 64)
	if err != nil || fields[commandField] != `"DEL"` {
		return
	}
	if t.deletions == nil {
		t.deletions = map[string]deletions{}
	}
	for _, quoted := range fields[commandField+1:] {
		key := strings.Trim(quoted, `"`)
		d := t.deletions[key]
		d.last, d.shard = time.UnixMicro(micros), shard
		if d.count++; d.count == 1 {
			d.first = d.last
		}
		t.deletions[key] = d
	}
}

func (t *tap) commandCount() int {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.commands
}

func (t *tap) deletionsOf(prefix string, id int) deletions {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.deletions[prefix+strconv.Itoa(id)]
}

// keepsOrder returns an error unless each row's key under inputs was deleted, and then its key under items.
func (t *tap) keepsOrder(inputs, items string, rows int) error {
	for id := 1; id <= rows; id++ {
		input, item := t.deletionsOf(inputs, id), t.deletionsOf(items, id)
		switch {
		case input.count == 0:
			return fmt.Errorf("%s%d was not deleted", inputs, id)
		case !item.last.After(input.first):
			return fmt.Errorf("%s%d was not deleted after %s%[2]d", items, id, inputs)
		}
	}
	return nil
}
