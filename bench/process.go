package main

import (
	"encoding/json"
	"errors"
	"io"
	"os"
	"os/exec"
)

// A process runs one contender, so that none pays for the timers and the garbage of another.
// It may be another build of this program. Requests and results are lines of JSON.
type process[Request, Result any] struct {
	command  *exec.Cmd
	requests io.WriteCloser
	results  *json.Decoder
}

// startProcess runs a program with one more environment variable, which makes it call serveRounds.
func startProcess[Request, Result any](program, variable string) (*process[Request, Result], error) {
	command := exec.Command(program)
	command.Env = append(os.Environ(), variable)
	command.Stderr = os.Stderr
	requests, err := command.StdinPipe()
	if err != nil {
		return nil, err
	}
	results, err := command.StdoutPipe()
	if err != nil {
		return nil, err
	}
	return &process[Request, Result]{command, requests, json.NewDecoder(results)}, command.Start()
}

func (p *process[Request, Result]) round(request Request) (result Result, err error) {
	if err := json.NewEncoder(p.requests).Encode(request); err != nil {
		return result, err
	}
	err = p.results.Decode(&result)
	return result, err
}

// stop ends the process. A process that has failed has printed its error, and has failed a round.
func (p *process[Request, Result]) stop() {
	_ = p.requests.Close()
	_ = p.command.Wait()
}

// serveRounds runs a round for each request, until the input ends.
func serveRounds[Request, Result any](round func(Request) (Result, error)) error {
	requests, results := json.NewDecoder(os.Stdin), json.NewEncoder(os.Stdout)
	for {
		var request Request
		err := requests.Decode(&request)
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
		result, err := round(request)
		if err != nil {
			return err
		}
		if err := results.Encode(result); err != nil {
			return err
		}
	}
}
