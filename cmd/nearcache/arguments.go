package main

import (
	"errors"
	"flag"
	"regexp"
	"slices"
	"strings"
)

// A usageError says what is wrong with the arguments. It never quotes an argument that may contain a password.
type usageError string

func (e usageError) Error() string { return string(e) }

// texts is a flag that may be given several times.
type texts []string

func (t *texts) String() string     { return strings.Join(*t, " ") }
func (t *texts) Set(s string) error { *t = append(*t, s); return nil }

// parse reads the flags, which may precede or follow the operands, and returns the operands. Everything after "--" is an operand.
func (c *call) parse() (operands []string, err error) {
	rest := c.arguments
	var verbatim []string
	if i := slices.Index(rest, "--"); i >= 0 {
		rest, verbatim = rest[:i], rest[i+1:]
	}
	for {
		if err := c.Parse(rest); errors.Is(err, flag.ErrHelp) {
			return nil, err
		} else if err != nil {
			return nil, flagError(err)
		}
		if c.NArg() == 0 {
			break
		}
		operands, rest = append(operands, c.Arg(0)), c.Args()[1:]
	}
	// If a flag's value was forgotten, the flag takes the URL after it, password included. Reject that, because reports
	// show the values of flags, and some values are sent to Redis.
	c.Visit(func(f *flag.Flag) {
		values := []string{f.Value.String()}
		if list, ok := f.Value.(*texts); ok {
			values = *list
		}
		if f.Name != "nodes" && slices.ContainsFunc(values, credentials.MatchString) {
			err = usageError("the value of -" + f.Name + " is a URL with credentials: check the order of the arguments")
		}
	})
	return append(operands, verbatim...), err
}

var (
	// credentials matches a URL or a connection string with a password.
	credentials = regexp.MustCompile(`(?is)(rediss?|valkeys?|unix)://.*(@|password=)|^\W*\w+://[^/]*:[^/]*@|:\d+,.*password=`)

	// flagErrorParts splits an error of package flag around the argument that it repeats.
	flagErrorParts = regexp.MustCompile(`(?s)^(invalid [a-z ]+)(".*")( for .*)$|^([a-z ]+: )(.*)$`)

	// word matches an argument that is safe to print: a mistyped command, flag or value, but no URL or password.
	word = regexp.MustCompile(`^"?-*([a-z]{0,12}|\d{1,4}[a-z]{0,3})"?$`)
)

func flagError(err error) error {
	parts := flagErrorParts.FindStringSubmatch(err.Error())
	if parts == nil {
		return usageError("a flag is invalid")
	}
	return usageError(parts[1] + parts[4] + wordOrStars(parts[2]+parts[5]) + parts[3])
}

// wordOrStars returns an argument for an error message, or "***" if the argument might contain a password.
func wordOrStars(argument string) string {
	if word.MatchString(argument) {
		return argument
	}
	return "***"
}
