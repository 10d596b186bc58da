// Package connector changes how rueidis dials, queues and pools. A [Connector] is a rueidis.Client that differs from
// rueidis's in these ways:
//
//   - A dial runs in the background under Dialer.Timeout. It serves later commands if its caller has left.
//   - A caller's timeout closes no shared connection.
//   - Calls keep their deadline while a server is silent, unless commands that no [Backlog] counts fill its queue.
//   - A write that has timed out never overtakes its caller's next command on the same connection.
//   - Idle exclusive connections close, without a pause for the others.
//
// A shared connection pipelines the commands of many callers. An exclusive one serves one call at a time.
//
// # The path of a command
//
//  1. Do and DoMulti (calls.go) choose the kind of connection. The pool (pool.go) supplies an exclusive one.
//  2. For a shared one, the call waits while its server is silent and the queues are nearly full (backlog.go).
//  3. For a single server, rueidis gets the command on the caller's goroutine, with a context that forbids a dial
//     (purpose.go). Most calls end here.
//  4. Without a connection, and in a cluster or with Sentinel, another goroutine sends a copy (shared.go, copy.go).
//     The caller waits for that goroutine (detached.go).
//
// # Upgrading rueidis
//
// rueidis has no API for most of this, so the library relies on behavior that rueidis does not promise. To check a new
// release, run the tests named below. This command does that with both of rueidis's queues, and changes no file:
//
//	make test-versions ONLY=newest MODULES=.
//
// If a test fails, or the release changes a file of rueidis that is named below, read our file beside it. The lists
// give each assumption, what breaks without it, and its test. Nothing checks them at run time, except for rueidismsg.
//
// # Assumptions of this package
//
// purpose.go and detached.go, on rueidis's pipe.go, mux.go, ring.go and flowbuffer.go:
//
//   - rueidis calls Err on a call's context after it has a connection, and before it queues the commands. It sends
//     nothing if Err fails. Otherwise A TIMED-OUT WRITE CAN SILENTLY OVERWRITE A LATER ONE.
//     TestRueidisCallsErrBetweenItsDialAndItsQueue, TestTimedOutWritesStayFewAndInOrder
//   - It calls Err no earlier, and not during a handshake. Otherwise writes wait for dials beyond their deadline.
//     TestDetachedWriteLeavesDuringADial
//   - It passes the values of a call's context to DialCtxFn, and returns a refused dial's error without sending.
//     Otherwise a handshake that outlasts its caller never finishes.
//     TestSlowConnectionServesLaterCallers
//   - A handshake ends only by the context's Done or Deadline. Otherwise one caller's timeout fails the others.
//     TestWriteOutlivesTheDialOfAnotherCaller
//   - With a Done but no Deadline, a call leaves its connection open when it is cancelled. Otherwise a timeout fails
//     all calls on that connection.
//     TestRueidisDeadlineLeavesTheConnectionOpen
//   - Without a connection, a pipeline with a subscription fails unsent, with ErrRESP2PubSubMixed. After another error,
//     it would fail instead of dialing.
//     TestRueidisFirstSubscriptionSharesAPipeline
//
// backlog.go and slot.go, on rueidis's rueidis.go, mux.go and internal/cmds:
//
//   - A server gets the shared connections and the queues that queuesOf computes. With less room, calls outlast their
//     deadline in a stall. With more, bursts wait needlessly.
//     TestRueidisOpensTheExpectedConnections, TestCallsKeepTheirDeadlineOnASilentServer
//   - A command with a key takes a random connection, and one without takes the first. Otherwise one hung connection
//     fails all calls, or lone calls dial needlessly.
//     TestCallsResumeWhileOneConnectionStillHangs, TestOnlyConcurrentCommandsDialFurtherSharedConnections
//   - The high bits of a slot mark a command without a key, and one that was not built for a cluster. Otherwise
//     commands from before a late start go to the wrong node, or panic.
//     TestRueidisMarksSlotsAsExpected, TestRueidisRoutesCommandsFromBeforeALateStart
//
// copy.go, on rueidis's client.go and internal/cmds:
//
//   - A command is its arguments, its slot and its Flags. A copy would lose a new flag.
//     TestRueidisHasNoUnknownFlag
//   - DoMultiStream of a closed client recycles its commands. Otherwise each detached command allocates more.
//     TestCloneOutlivesTheRecycledOriginal
//
// calls.go, pool.go and connector.go, on rueidis's mux.go and pool.go:
//
//   - usesPool predicts which calls get an exclusive connection. Otherwise such calls fail, or dial for ever.
//     TestSlowConnectionServesLaterCallers
//   - A blocking PING adds a connection to the pool, and Dedicate takes an idle one first. Otherwise the pool keeps
//     too many connections, or closes those that it needs.
//     TestIdleConnectionsClose, TestPoolCountsDedicatedConnectionsButNotThoseOfRueidisItself
//   - All connections come from DialCtxFn, so Abort can close those that rueidis's Close misses. Otherwise they leak.
//     TestCloseEndsAHandshakeOfRueidisItself
//
// # Assumptions of other packages
//
// Paths begin at the repository's root.
//
//   - internal/redis/dial/session.go, on pipe.go: AuthCredentialsFn gets the connection's RemoteAddr itself, and empty
//     credentials send no AUTH. Otherwise each connection asks for credentials, or a failed renewal closes it.
//     TestClientsShareCredentialsAndOneRenewal, TestFailedRenewalKeepsConnections
//   - internal/redis/rueidismsg, on message.go: the private layout of a message. After a failed check at start-up,
//     Redis answers every DoCache.
//     TestArrayOf, TestMessageLives
//   - internal/redis/servers/redirector.go, on cluster.go: a failed call reloads the slots. Otherwise an idle client
//     keeps a former owner.
//     TestIdleRedirectorLearnsOfANewOwner
//   - internal/redis/topology/sentinel_dialer.go, on sentinel.go: a dial that fails makes the client ask its next
//     sentinel. Otherwise it stays with a former primary.
//     TestSentinelFailoverOfAPrimaryThatComesBack, TestSentinelFailoverThatNobodyTellsOf
//   - internal/cache/rueidisclient, on pipe.go and retry.go: it finds a hook by its type, hides a deadline to make a
//     blocking command cancellable, and copies the rules of retries. Otherwise the drop-in client differs from rueidis.
//     TestRueidisReturnHookFollowsTheLastMessage, TestAlwaysPipeliningLetsACancellationEndAPop,
//     TestDefaultDelaysAreThoseOfRueidis
//   - tracking/dedicated.go, on client.go and pipe.go: a client survives a refused first dial, and its first read holds
//     the reply to HELLO. Otherwise Open fails, or sends one more command.
//     TestOpenIsCancelledAtEveryStep
package connector
