package main

import (
	"errors"
	"net"
	"strconv"
	"sync"
	"testing"

	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/test/chaos/internal/rig"
)

// However many clients there are, a few round trips cut them all.
func TestKillsAllClientsTogether(t *testing.T) {
	server := redistest.Start(t, redistest.Config{})
	var clients []net.Conn
	for range 50 {
		client, err := net.Dial("tcp", server.Addr())
		if err != nil {
			t.Fatal(err)
		}
		defer client.Close()
		clients = append(clients, client)
		if _, err := client.Write([]byte("PING\r\n")); err != nil {
			t.Fatal(err)
		}
		if _, err := client.Read(make([]byte, len("+PONG\r\n"))); err != nil { // the server knows the client
			t.Fatal(err)
		}
	}
	connections := func() int {
		info, err := server.Command(t.Context(), "INFO", "stats").ToString()
		if err != nil {
			t.Fatal(err)
		}
		n, err := strconv.Atoi(redistest.InfoField(info, "total_connections_received"))
		if err != nil {
			t.Fatal(err)
		}
		return n
	}
	before := connections()
	if err := rig.KillClients(t.Context(), server, ""); err != nil {
		t.Fatal(err)
	}
	if made := connections() - before; made > 2 {
		t.Errorf("%d connections were made to cut %d", made, len(clients))
	}
	for _, client := range clients {
		if _, err := client.Read(make([]byte, 1)); err == nil {
			t.Error("a client still has its connection")
		}
	}
}

// An audit does not wait for one read after the other, visits each key once, and ends with the first failure.
func TestTogether(t *testing.T) {
	var all sync.WaitGroup // ends when so many reads are under way at a time
	all.Add(rig.TogetherAtOnce)
	visits := make([]int, 10*rig.TogetherAtOnce)
	if err := rig.Together(len(visits), func(key int) error {
		if key < rig.TogetherAtOnce {
			all.Done()
			all.Wait()
		}
		visits[key]++
		return nil
	}); err != nil {
		t.Error(err)
	}
	for key, n := range visits {
		if n != 1 {
			t.Errorf("key %d was read %d times", key, n)
		}
	}
	wrong := errors.New("wrong")
	if err := rig.Together(3, func(key int) error {
		if key == 1 {
			return wrong
		}
		return nil
	}); !errors.Is(err, wrong) {
		t.Errorf("%v", err)
	}
}
