package main

import (
	"context"
	"encoding/json"
	"fmt"
	"go/version"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"time"

	"github.com/go-nearcache/nearcache/internal/testenv/measure"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

const (
	decodingSuite    = "decoding"
	decodingsPerTurn = 2000 // so that every turn has garbage collections
)

// The manual quotes these rows.
const (
	decodingVersionsRow = "versions"
	decodingRatioRow    = "decoding with the newest Go, against the oldest"
)

// goCommands run the oldest supported Go, which has to be the installed one, and the newest tested Go.
var goCommands = [][]string{{"go"}, {"../scripts/newest-go", "go"}}

// A decodingTurn and a decodingResult are the lines that the command decoder reads and writes.
type (
	decodingTurn struct {
		Data  []byte
		Times int
	}
	decodingResult struct {
		Go   string
		Took time.Duration
	}
	decoderProcess = process[decodingTurn, decodingResult]
)

// decoding compares encoding/json, which the default codec calls, in two versions of Go.
func decoding(ctx context.Context, _ *redistest.Server, rounds int) ([]row, error) {
	data, err := json.Marshal(newShopUser("42"))
	if err != nil {
		return nil, err
	}
	scratch, err := os.MkdirTemp("", "decoders")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(scratch)
	decoders := make([]*decoderProcess, len(goCommands))
	for i, goCommand := range goCommands {
		decoders[i], err = startDecoder(ctx, goCommand, filepath.Join(scratch, fmt.Sprint("decoder", i)))
		if err != nil {
			return nil, err
		}
		defer decoders[i].stop()
	}

	versions, times := make([]string, len(decoders)), make([][]float64, len(decoders))
	for turn := range rounds {
		for _, i := range turnOrder(len(decoders), turn) {
			result, err := decoders[i].round(decodingTurn{data, decodingsPerTurn})
			if err != nil {
				return nil, err
			}
			versions[i] = result.Go
			times[i] = append(times[i], micros(result.Took)/decodingsPerTurn)
		}
	}
	if version.Lang(versions[0]) == version.Lang(versions[1]) {
		return nil, fmt.Errorf("both decoders were built with %s: run this suite with the Go of go.mod", versions[0])
	}

	rows := []row{{what: decodingVersionsRow, figure: versions[1] + " instead of " + versions[0]}}
	for i, name := range versions {
		what := fmt.Sprintf("µs to decode %s B of JSON with %s", measure.Grouped(float64(len(data))), name)
		rows = append(rows, row{what: what, figure: spreadOf(times[i]).asNumber(1)})
	}
	return append(rows, row{what: decodingRatioRow, figure: pairedSpread(times[1], times[0]).asRatio()}), nil
}

// startDecoder builds the command decoder as program, and starts it with the default garbage collection.
func startDecoder(ctx context.Context, goCommand []string, program string) (*decoderProcess, error) {
	words := slices.Concat(goCommand, []string{"build", "-o", program, "./decoder"})
	build := exec.CommandContext(ctx, words[0], words[1:]...)
	if output, err := build.CombinedOutput(); err != nil {
		return nil, fmt.Errorf("%v, which must run in the directory bench: %w\n%s", build, err, output)
	}
	return startProcess[decodingTurn, decodingResult](program, "GOGC=100")
}
