package main

import (
	"fmt"
	"io"
	"strings"
)

// These texts are the command's reference. The manual describes only doctor.

const doctorHelp = `
Run doctor with the URL and the prefixes of your services. It checks the ACL, the settings, the
invalidations and the tracking table of each primary. Then it opens a client and writes as a
service would. Without -prefix, it acts as a service without Options.Prefixes.

A "problem" sets exit code 1, and a "note" is advice. doctor changes no setting, and its keys
expire within a minute. Each step may take 10 s.
`

const prefixesHelp = `
prefixes samples the changes in Redis, and recommends a value for Options.Prefixes. A prefix is
worth tracking if it is read more often than written. Redis does not see L1 hits, so add -nodes to
get them from the services. Hits on derived values do not count, so keep the prefixes of their
inputs.

To stop tracking a prefix that a cache still uses, keep the prefix in Options.Prefixes and pass it
to Client.SetUntracked.

Columns for each prefix:
  changes/s    changed keys a second
  share        the prefix's share of all changes
  CPU          the server's estimated CPU cost if all BCAST clients tracked the prefix. If the user
               lacks +client|list, clients with per-key tracking count too.

Columns for each cache, with -nodes:
  hits/s       L1 hits a second, on all listed nodes together
  pushes/s     invalidations a second, on all listed nodes together
  writes       an estimate of pushes/s without the invalidations from loads and expiry. Nodes that
               you do not list are assumed to load as much as the listed nodes.
  evicts       the share of invalidations that removed an unexpired entry from L1
  nodes        listed nodes that have the cache
  unaffected   nodes that received invalidations, but held none of the changed keys
` + allKeysHelp

const watchHelp = `
watch prints each key that changes, and each flush or lost connection. At the end, it lists the
keys that changed most often. Large totals for a key are estimates.
` + allKeysHelp

const allKeysHelp = `
Without -prefix, the command tracks every key. That costs the server as much as one more node that
tracks everything.
`

const explainHelp = `
explain shows, for each node, what L1 and Redis hold for a key, and whether they agree. KEY is the
Redis key of an item of a typed cache. With -cache NAME, KEY is the item's key in that cache.
For an index, give its prefix followed by a second key.

The exit code is 1 if a node:
  - has an entry that still differs from Redis after a fence, or serves a stale one
  - is disconnected from Redis or from its bus
  - reports that Redis refuses an operation
  - does not answer, or has no cache for the key
`

const topHelp = `
top estimates which keys the nodes read most from L1, and which keys are invalidated most. Hits
cost slightly more while the nodes sample. An item of a tagged cache appears as its prefix and key,
which explain accepts.
`

const urlHelp = `
URL is redis://USER:PASSWORD@HOST:PORT, rediss://… for TLS, or unix://PATH. Several URLs, or
?addr=HOST:PORT, name more cluster nodes or more sentinels. With ?master_set=NAME the addresses are
sentinels. A name alone before @ is the password, or the user if REDISCLI_AUTH is set.

Keep the password in REDISCLI_AUTH, because other users of the machine can see arguments. The
command never prints a password, unless a missing @ makes the password part of a host name.
Environment variables for Redis:
  REDIS_URL                     the URL, if none is given
  REDISCLI_AUTH                 the password, as for redis-cli
  NEARCACHE_SENTINEL_USER       the user for the sentinels
  NEARCACHE_SENTINEL_PASSWORD   the password for the sentinels
`

const nodesHelp = `
Each URL of -nodes is where a service has mounted nearcache.InspectHandler, such as
http://10.0.0.7:9090/nearcache. Environment variable for the nodes:
  NEARCACHE_AUTHORIZATION       sent to the nodes as the Authorization header, such as "Bearer …"
`

const outputHelp = `
-json writes one document, or one document a line for watch. Fields that end in _ns are
nanoseconds. A key appears as a quoted Go string if it is not UTF-8, or if it begins with " and
contains \x. Environment variables for the text output:
  NO_COLOR                      turns colors off
  COLUMNS                       the line width, if the output is not a terminal
` + exitCodesHelp

const exitCodesHelp = `
Exit codes: 0 success, 1 a problem or an unresponsive server, 2 usage error, 130 interrupted.
`

func printUsage(w io.Writer) {
	fmt.Fprint(w, "nearcache checks a Redis deployment, and inspects running services that use the library.\n\n")
	for _, c := range commands() {
		fmt.Fprintf(w, "  nearcache %-9s %-5s %s\n", c.name, c.operands, c.purpose)
	}
	fmt.Fprint(w, "\nnearcache help COMMAND explains a command and its flags. nearcache version prints the version.\n")
	fmt.Fprint(w, exitCodesHelp)
}

func (c *call) printHelp(w io.Writer) {
	fmt.Fprintf(w, "nearcache %s: %s\n%s\nFlags:\n", strings.TrimSpace(c.name+" "+c.operands), c.purpose, c.help)
	c.SetOutput(w)
	c.PrintDefaults()
	if c.operands == "URL…" {
		fmt.Fprint(w, urlHelp)
	}
	if c.Lookup("nodes") != nil {
		fmt.Fprint(w, nodesHelp)
	}
	fmt.Fprint(w, outputHelp)
}
