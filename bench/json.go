package main

import (
	"context"
	"encoding/json"
	"fmt"
	"time"

	"github.com/bytedance/sonic"
	fast "github.com/goccy/go-json"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

// codecs compares the default codec with other libraries that read and write the same. With GOEXPERIMENT=jsonv2 it runs on encoding/json/v2 itself.
func codecs(_ context.Context, _ *redistest.Server, rounds int) ([]row, error) {
	value := &customer{ID: 42, Name: "Ada Lovelace", Born: time.Unix(0, 0).UTC(), Address: &street{"A long street", "London", "GB"}, Labels: map[string]string{"tier": "gold"}}
	for i := range 20 {
		value.Orders = append(value.Orders, &order{fmt.Sprint("number ", i), int64(i)})
	}
	codec := nearcache.JSON[*customer]()
	data, err := codec.Encode(value)
	if err != nil {
		return nil, err
	}
	type library struct {
		name      string
		marshal   func(any) ([]byte, error)
		unmarshal func([]byte, any) error
	}
	libraries := []library{
		{"nearcache.JSON", func(any) ([]byte, error) { return codec.Encode(value) }, func(data []byte, _ any) error { _, err := codec.Decode(data); return err }},
		{"encoding/json", json.Marshal, json.Unmarshal},
		{"goccy/go-json", fast.Marshal, fast.Unmarshal},
		{"bytedance/sonic", sonic.ConfigStd.Marshal, sonic.ConfigStd.Unmarshal},
	}
	var contenders []contender
	for _, l := range libraries {
		contenders = append(contenders, contender{l.name + " writes", func(_, n int) {
			for range n {
				if _, err := l.marshal(value); err != nil {
					panic(err)
				}
			}
		}}, contender{l.name + " reads", func(_, n int) {
			for range n {
				if err := l.unmarshal(data, new(customer)); err != nil {
					panic(err)
				}
			}
		}})
	}
	medians := race(contenders, 1, rounds)
	rows := make([]row, 0, len(libraries))
	for _, l := range libraries {
		rows = append(rows, row{what: fmt.Sprintf("%s, %d B of JSON", l.name, len(data)), figure: fmt.Sprintf("writes in %.1f µs, reads in %.1f µs",
			float64(medians[l.name+" writes"])/1e6, float64(medians[l.name+" reads"])/1e6)})
	}
	return rows, nil
}
