package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"runtime"
	"strconv"
	"strings"

	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

// cellVariable is the environment variable that makes this program a fleetProcess. Its value names a cell.
const cellVariable = "NEARCACHE_BENCH_CELL"

// A fleetProcess runs one liveFleet, so that no strategy pays for the timers and the garbage of another.
// It reads the number of a round from its input, and replies with the round's usage.
type fleetProcess struct {
	command *exec.Cmd
	rounds  io.WriteCloser
	usages  *json.Decoder
}

func startFleet(program string, g scaleGroup, strategyID string) (*fleetProcess, error) {
	command := exec.Command(program)
	cell := strings.Join([]string{g.traffic.name, strconv.Itoa(g.nodes), strategyID}, ",")
	command.Env = append(os.Environ(), cellVariable+"="+cell)
	command.Stderr = os.Stderr
	rounds, err := command.StdinPipe()
	if err != nil {
		return nil, err
	}
	usages, err := command.StdoutPipe()
	if err != nil {
		return nil, err
	}
	return &fleetProcess{command, rounds, json.NewDecoder(usages)}, command.Start()
}

func (p *fleetProcess) round(number int) (u usage, err error) {
	if _, err := fmt.Fprintln(p.rounds, number); err != nil {
		return u, err
	}
	err = p.usages.Decode(&u)
	return u, err
}

// stop ends the process. A process that has failed has printed its error, and has failed a round.
func (p *fleetProcess) stop() {
	_ = p.rounds.Close()
	_ = p.command.Wait()
}

// serveFleet is the main function of a fleetProcess.
func serveFleet(ctx context.Context, cell string) error {
	chosen, err := chooseCells(cell)
	if err != nil {
		return err
	}
	server, err := redistest.Run(ctx, redistest.Config{})
	if err != nil {
		return err
	}
	defer server.Close()
	fleet := &liveFleet{traffic: chosen.traffics[0], server: server, source: new(source)}
	defer fleet.close()
	if err := fleet.open(ctx, chosen.strategies[0], chosen.sizes[0]); err != nil {
		return err
	}
	if err := fleet.warm(ctx); err != nil {
		return err
	}
	runtime.GC()
	for {
		var number int
		_, err := fmt.Scanln(&number)
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
		u, err := fleet.round(ctx, number)
		if err != nil {
			return err
		}
		if err := json.NewEncoder(os.Stdout).Encode(u); err != nil {
			return err
		}
	}
}
