/*
 * The staleness bound over a bus: one key, other nodes that write and announce it, a broker that orders the topic, and one node with RequireBus.
 * See docs/design/coherence.md.
 *
 * A write counts once the library has acknowledged it, so an instant is the newest version acknowledged by then. The store is Redis or the source.
 *
 *   BOUNDED  a read returns no version older than its notBefore, which for Fresh is its start
 *   FENCED   after Fence, a read returns no version older than the start of that call
 */

#ifndef WRITES
#define WRITES 1
#endif
#ifndef LOSSES
#define LOSSES 0 /* messages that the transport loses, and reports later */
#endif
#ifndef CUTS
#define CUTS 0   /* disconnects, with or without replay */
#endif
#ifndef FENCES
#define FENCES 0 /* calls of Fence */
#endif
#define READS 2

#define all 0
#define BOUNDED 1
#define FENCED 2
#ifndef ONLY
#define ONLY all
#endif
#define check(property, condition) assert((ONLY != all && ONLY != property) || (condition))

byte stored; /* the version in the store */
byte acked;  /* the present instant */

byte accepted;  /* messages in the topic */
byte delivered; /* those that the transport has queued, or skipped */
bool connected = true;
bool unreported; /* a skipped message has no gap in the queue yet */

mtype = { MESSAGE, OPEN_GAP, GAP, RESUMED, MARK };
chan queue = [2] of { mtype }; /* of the subscription */
bool marked;                   /* the handler has reached the mark */

byte watermark;
byte epoch = 1;
bool live = true;
byte generation;
bool present; /* the entry */
byte entry, entryEpoch;

bit rounds;   /* toggles when a round of the fence begins */
bool proven;  /* the last round has succeeded */
byte fenced;  /* the start of the last successful call of Fence */

active [WRITES] proctype Writer() {
	byte version;
#if defined(ANNOUNCE_FIRST)
	accepted++;
	atomic { stored++; version = stored };
#else
	atomic { stored++; version = stored };
#endif
	if
	:: true ->
#if !defined(ANNOUNCE_FIRST)
		accepted++;
#endif
		atomic { acked = (version > acked -> version : acked); version = 0 }
	:: true -> /* the broker does not accept the message in time: ErrPending, and a later announcement */
#ifdef PENDING_ACKNOWLEDGED
		acked = (version > acked -> version : acked);
#endif
		atomic { accepted++; version = 0 }
	fi
}

active proctype Transport() {
	byte losses = LOSSES, cuts = CUTS;
end:	do
	:: atomic { connected && delivered < accepted && nfull(queue) -> delivered++; queue!MESSAGE }
	:: atomic { connected && delivered < accepted && losses > 0 -> losses--; delivered++; unreported = true }
	:: atomic { connected && unreported && nfull(queue) -> unreported = false; queue!GAP }
	:: atomic { connected && cuts > 0 && nfull(queue) -> cuts--; connected = false; queue!OPEN_GAP }
	:: atomic { !connected && nfull(queue) -> connected = true; delivered = accepted; unreported = false; queue!GAP }
	/* With replay. More messages may be accepted before the handler sees the end of the gap. */
	:: atomic { !connected && delivered < accepted && nfull(queue) -> delivered++; queue!MESSAGE }
	:: atomic { !connected && delivered == accepted && !unreported && nfull(queue) -> connected = true; queue!RESUMED }
	od
}

active proctype Handler() {
end:	do
	:: atomic { queue?MESSAGE -> generation++; present = false }
	:: atomic { queue?OPEN_GAP -> live = false }
	:: atomic {
		queue?GAP -> live = true;
#ifndef GAP_KEEPS_EPOCH
		epoch++; watermark = acked /* the new epoch has no entries */
#endif
	}
	:: atomic {
		queue?RESUMED -> live = true;
#ifdef REPLAY_IS_FENCE
		watermark = acked
#endif
	}
	:: atomic { queue?MARK -> marked = true }
	od
}

/* The rounds of the fence never overlap. Each asks the broker for the end of the topic, and waits until the handler is there. */
active proctype Heartbeat() {
	byte began, last;
end:	do
	:: atomic { began = acked; rounds = !rounds; proven = false };
#ifndef ANY_REPLY
		last = accepted;
#endif
		if
		:: !connected
#ifdef FENCE_PAST_LOSS
		:: atomic { connected && delivered >= last && nfull(queue) ->
#else
		:: atomic { connected && delivered >= last && !unreported && nfull(queue) ->
#endif
#ifdef FENCE_SKIPS_QUEUE
			marked = true
#else
			queue!MARK
#endif
		};
			atomic {
				marked -> marked = false; proven = true;
#ifdef AS_OF_FENCE_END
				began = acked;
#endif
				watermark = (began > watermark -> began : watermark)
			}
		fi;
		atomic { began = 0; last = 0 }
	od
}

active [FENCES] proctype Fence() {
	byte began;
	bit before;
	atomic { began = acked; before = rounds };
#ifdef JOIN_RUNNING_FENCE
end:	atomic { proven -> fenced = began }
#else
end:	atomic { proven && rounds != before -> fenced = began }
#endif
}

active proctype Reader() {
	byte reads = READS, notBefore, afterFence, asOf, seenEpoch, token, got;
	do
	:: reads == 0 -> break
	:: atomic {
			reads > 0 -> reads--; afterFence = fenced;
			select(notBefore : 0 .. acked)
		};
		atomic { asOf = watermark; seenEpoch = (live -> epoch : 0) };
		if
#ifdef NO_AS_OF_CHECK
		:: atomic { present && entryEpoch == seenEpoch -> got = entry }
#else
		:: atomic { present && entryEpoch == seenEpoch && asOf >= notBefore -> got = entry }
#endif
		:: atomic { token = generation; seenEpoch = epoch };
			got = stored;
			atomic {
				if
#ifndef NO_TOKEN
				:: token != generation
				:: else ->
#else
				:: true ->
#endif
					present = true; entry = got; entryEpoch = seenEpoch
				fi
			}
		fi;
		atomic {
			check(BOUNDED, got >= notBefore);
			check(FENCED, got >= afterFence);
			notBefore = 0; afterFence = 0; asOf = 0; seenEpoch = 0; token = 0; got = 0
		}
	od
}
