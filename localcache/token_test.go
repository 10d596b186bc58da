package localcache

import (
	"strings"
	"testing"
)

func TestTokens(t *testing.T) {
	c, s := open(t, Options{})
	v := NewView[int](c, "v")
	k := v.Key("k")

	token := v.Token(k, s)
	if !token.Live() || !token.Current() {
		t.Error("a new token of a live shard is not live and current")
	}
	v.Invalidate(k, Local)
	if !token.Live() || token.Current() {
		t.Error("after an invalidation the token is current, or not live")
	}

	token = v.Token(k, s)
	s.Freeze()
	if token.Current() {
		t.Error("after Freeze the token is current")
	}
	frozen := v.Token(k, s)
	if frozen.Live() || !frozen.Current() {
		t.Error("a new token of a frozen shard is live, or not current")
	}
	s.Suspend() // from one way of having no epoch for fills to another
	if !frozen.Current() {
		t.Error("a token of a frozen shard is not current when the shard is suspended")
	}
	if r := v.Fill(k, frozen, 1, Never, 0); r != FillEpoch {
		t.Errorf("Fill with a token of a frozen shard: %v", r)
	}
	s.Renew(Now())
	if frozen.Current() {
		t.Error("a token of a suspended shard is current in the next epoch")
	}

	var zero Token
	if zero.Live() || zero.Current() {
		t.Error("the zero token is live or current")
	}
	if r := v.Fill(k, zero, 1, Never, 0); r != FillEpoch {
		t.Errorf("Fill with the zero token: %v", r)
	}
	other := Key{hi: k.hi + 1, lo: k.lo}
	if r := v.Fill(k, v.Token(other, s), 1, Never, 0); r != FillInvalidated {
		t.Errorf("Fill with a token of another stripe: %v", r)
	}
	if got := c.Stats().Fills; got != (FillStats{Epoch: 2, Invalidated: 1}) {
		t.Errorf("%+v", got)
	}
}

func TestTokenOfAnotherCache(t *testing.T) {
	c, _ := open(t, Options{})
	d, foreign := open(t, Options{})
	v, w := NewView[int](c, "v"), NewView[int](d, "w")
	k := v.Key("k")
	if r := v.Fill(k, w.Token(k, foreign), 1, Never, 0); r != FillEpoch {
		t.Errorf("Fill with a token of another cache: %v", r)
	}
	defer func() {
		if p, ok := recover().(string); !ok || !strings.Contains(p, "another Cache") {
			t.Errorf("recovered %v", p)
		}
	}()
	v.Token(k, foreign)
}
