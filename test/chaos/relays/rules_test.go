package main

import (
	"testing"
	"time"

	"github.com/go-nearcache/nearcache/internal/testenv/leakcheck"
)

func TestMain(m *testing.M) { leakcheck.Main(m) }

func TestLevelMustBeBackAtTheFormerOne(t *testing.T) {
	former := level{lag: 10 * time.Millisecond, commands: 2}
	if err := (level{lag: 260 * time.Millisecond, commands: 3}).isBackAt(former); err != nil {
		t.Errorf("a level within the margins fails: %v", err)
	}
	for _, worse := range []level{{lag: 261 * time.Millisecond}, {commands: 3.1}, {failures: 1}, {backlog: 1}, {reason: "late"}} {
		if worse.isBackAt(former) == nil {
			t.Errorf("%+v passes", worse)
		}
	}
}

func TestJudgesOfTheWritesDuringAnEvent(t *testing.T) {
	const late = 2001 * time.Millisecond
	write := func(shard, count int, lag time.Duration) delivery {
		return delivery{deletions{shard: shard, count: count}, noticeTime, lag}
	}
	for name, c := range map[string]struct {
		judge  func([]delivery) (string, error)
		writes []delivery
		passes bool
	}{
		"the hanging shard lags": {judgeHealthyShards, []delivery{write(1, 1, late), write(1, 1, late), write(0, 1, 0)}, true},
		"a healthy shard lags":   {judgeHealthyShards, []delivery{write(0, 1, 501*time.Millisecond)}, false},
		"no healthy shard":       {judgeHealthyShards, []delivery{write(1, 1, 0)}, false},
		"some repeats":           {judgeLagAndRepeats, []delivery{write(0, 1, 0), write(0, 4, backlogLag)}, true},
		"many repeats":           {judgeLagAndRepeats, []delivery{write(0, 1, 0), write(0, 5, 0)}, false},
		"one late write":         {judgeLagAndRepeats, []delivery{write(0, 1, 0), write(0, 1, 0), write(0, 1, late)}, false},
		"no write":               {judgeLagAndRepeats, nil, false},
	} {
		if _, err := c.judge(c.writes); (err == nil) != c.passes {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestItemMustBeDeletedAfterItsInput(t *testing.T) {
	var redis tap
	for _, step := range []struct {
		line   string
		passes bool
	}{
		{`+OK`, false},
		{`+1700000000.000002 [0 127.0.0.1:1] "DEL" "page:1"`, false},
		{`+1700000000.000003 [0 127.0.0.1:1] "DEL" "user:2" "user:1"`, false},
		{`+1700000000.000004 [0 127.0.0.1:1] "GET" "page:1"`, false},
		{`+1700000000.000005 [0 127.0.0.1:1] "DEL" "page:1"`, true},
		{`+1700000000.000006 [0 127.0.0.1:1] "DEL" "user:1"`, true},
	} {
		redis.record(0, step.line)
		if err := redis.keepsOrder("user:", "page:", 1); (err == nil) != step.passes {
			t.Errorf("after %s: %v", step.line, err)
		}
	}
}
