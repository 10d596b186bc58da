// Command decoder times encoding/json for the suite decoding, which builds it with two versions of Go. It imports only
// the standard library, so that those builds are short. Each line of its input is a turn, and gets one line of output.
package main

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"runtime"
	"time"
)

// A user has the fields of the benchmark's shopUser. A turn fails if they differ.
type user struct {
	ID        string     `json:"id"`
	Name      string     `json:"name"`
	Email     string     `json:"email"`
	Roles     []string   `json:"roles"`
	CreatedAt time.Time  `json:"created_at"`
	DeletedAt *time.Time `json:"deleted_at"`
	Recent    []struct {
		Number   int       `json:"number"`
		Customer string    `json:"customer"`
		Article  string    `json:"article"`
		Address  string    `json:"address"`
		Cents    int64     `json:"cents"`
		PlacedAt time.Time `json:"placed_at"`
		Coupon   *string   `json:"coupon"`
	} `json:"recent"`
}

// A turn decodes Data so many Times.
type turn struct {
	Data  []byte
	Times int
}

type result struct {
	Go   string
	Took time.Duration
}

func main() {
	if err := serve(); !errors.Is(err, io.EOF) {
		fmt.Fprintln(os.Stderr, "decoder:", err)
		os.Exit(1)
	}
}

func serve() error {
	turns, results := json.NewDecoder(os.Stdin), json.NewEncoder(os.Stdout)
	for {
		var t turn
		if err := turns.Decode(&t); err != nil {
			return err
		}
		took, err := t.run()
		if err != nil {
			return err
		}
		if err := results.Encode(result{runtime.Version(), took}); err != nil {
			return err
		}
	}
}

func (t turn) run() (time.Duration, error) {
	var decoded *user
	began := time.Now()
	for range t.Times {
		decoded = new(user)
		if err := json.Unmarshal(t.Data, decoded); err != nil {
			return 0, err
		}
	}
	took := time.Since(began)
	encoded, err := json.Marshal(decoded)
	if err == nil && !bytes.Equal(encoded, t.Data) {
		err = errors.New("decoding has lost data: give the type user the fields of shopUser")
	}
	return took, err
}
