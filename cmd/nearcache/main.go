// Command nearcache answers the questions that operators of a near cache have before and during production.
//
//	nearcache doctor redis://…      do the server, the proxy and the ACL user support the library?
//	nearcache prefixes redis://…    which prefixes are written, and which are worth tracking?
//	nearcache watch redis://…       show invalidations as they arrive
//	nearcache explain KEY -nodes …  what does each node hold for a key?
//	nearcache top -nodes …          which keys are hottest, and which are invalidated most?
//
// It exits with 0 if all is well, 1 if it found a problem, 2 on a usage error, and 130 if it was interrupted.
// "nearcache help COMMAND" describes a command, its flags and its output.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"runtime/debug"
	"slices"
	"syscall"

	"github.com/go-nearcache/nearcache/internal/wire/secret"
)

// Exit codes.
const (
	exitFine        = 0
	exitProblem     = 1
	exitWrongUse    = 2
	exitInterrupted = 130
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	context.AfterFunc(ctx, stop) // a second signal ends the program at once
	os.Exit(run(ctx, os.Args[1:], os.Getenv, os.Stdout, os.Stderr))
}

// A command is a subcommand of nearcache, such as doctor.
type command struct {
	name, operands, purpose string
	help                    string // the description in "nearcache help NAME"
	run                     func(context.Context, *call) error
}

func commands() []command {
	return []command{
		{"doctor", "URL…", "do the server, the proxy and the ACL user support the library?", doctorHelp, doctor},
		{"prefixes", "URL…", "which prefixes are written, what do they cost, and which are worth tracking?", prefixesHelp, prefixes},
		{"watch", "URL…", "show invalidations as they arrive", watchHelp, watch},
		{"explain", "KEY", "what does each node hold for a key?", explainHelp, explain},
		{"top", "", "which keys are hottest, and which are invalidated most?", topHelp, top},
	}
}

// A call is one run of a command, with its flags, environment and output.
type call struct {
	command
	*flag.FlagSet
	arguments []string
	env       func(string) string
	out       *screen
	stderr    io.Writer
	json      bool
	prefixes  texts         // the values of -prefix; empty means all keys
	secrets   secret.Keeper // the Redis passwords, to redact from errors
}

// errProblem sets exit code 1 without a further message. The command has already printed the problem.
var errProblem = errors.New("a problem was found")

func run(ctx context.Context, arguments []string, env func(string) string, stdout, stderr io.Writer) int {
	name := ""
	if len(arguments) > 0 {
		name, arguments = arguments[0], arguments[1:]
	}
	switch name {
	case "help", "-h", "-help", "--help":
		if len(arguments) == 0 {
			printUsage(stdout)
			return exitFine
		}
		name, arguments = arguments[0], []string{"-h"}
	case "version", "-version", "--version":
		fmt.Fprintln(stdout, "nearcache", version())
		return exitFine
	}
	all := commands()
	i := slices.IndexFunc(all, func(c command) bool { return c.name == name })
	if i < 0 {
		if name != "" {
			fmt.Fprintf(stderr, "nearcache: unknown command %s\n\n", wordOrStars(name))
		}
		printUsage(stderr)
		return exitWrongUse
	}
	c := &call{
		command: all[i], FlagSet: flag.NewFlagSet(name, flag.ContinueOnError), arguments: arguments, env: env,
		out: newScreen(stdout, env), stderr: stderr,
	}
	c.SetOutput(io.Discard) // errors are printed below
	c.BoolVar(&c.json, "json", false, "write JSON")
	err := c.run(ctx, c)
	if c.out.failure != nil {
		err = fmt.Errorf("the output is incomplete: %w", c.out.failure)
	}
	wrong, isWrong := errors.AsType[usageError](err)
	switch {
	case errors.Is(err, flag.ErrHelp):
		c.printHelp(stdout)
		return exitFine
	case isWrong:
		fmt.Fprintf(stderr, "nearcache %s: %s\nSee nearcache help %s.\n", name, clean(wrong.Error()), name)
		return exitWrongUse
	case ctx.Err() != nil:
		return exitInterrupted
	case errors.Is(err, errProblem):
		return exitProblem
	case err != nil:
		fmt.Fprintf(stderr, "nearcache %s: %s\n", name, clean(c.secrets.Hide(err.Error())))
		return exitProblem
	}
	return exitFine
}

// answer prints a command's result: found as JSON with -json, and otherwise the text of show followed by the troubles.
// It returns errProblem if there are troubles.
func (c *call) answer(found any, troubles []string, show func()) error {
	if c.json {
		if err := c.out.json(found); err != nil {
			return err
		}
	} else {
		show()
		c.complain(troubles)
	}
	if len(troubles) > 0 {
		return errProblem
	}
	return nil
}

func (c *call) complain(troubles []string) {
	for _, trouble := range troubles {
		fmt.Fprint(c.out, c.out.paint(red, "problem"), "  ")
		c.out.wrap(len("problem  "), clean(trouble))
	}
}

func version() string {
	if info, ok := debug.ReadBuildInfo(); ok {
		return info.Main.Version
	}
	return "of unknown version"
}
