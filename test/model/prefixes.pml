/*
 * One node without Options.Prefixes, which makes a cache while its connection breaks and its server is replaced. See
 * Pushes.Add in internal/cache/node/prefixes.go.
 *
 * The model has one key under the new cache's prefix, so a list of prefixes is one bit: whether it has that prefix.
 * Heartbeats and fills are single steps here, because protocol.pml checks their parts. Values and instants count writes,
 * as they do there.
 */

#ifndef WRITES
#define WRITES 2
#endif
#ifndef CUTS
#define CUTS 2      /* connections that break, noticed early or late */
#endif
#ifndef FAILOVERS
#define FAILOVERS 1 /* servers that take over, for which the node opens a new tracker */
#endif

#define BOUNDED 1 /* L1 holds no value that was overwritten before the watermark */

mtype = { DOWN, HANDSHAKE, LIVE };

/* The server's end of the tracking connection. */
byte value;
bool connected, tracks;
bool due;                   /* a push is on its way */

/* The node's end. */
mtype state = DOWN;
bool confirmed;             /* the connection's list */
bool offered, adding;       /* an offer waits for the heartbeat loop; its command is on its way */
bool followed;              /* the tracker's list */
bool hasTracker, isSource;  /* tracking.Open has begun; the pool knows its result */
bool wanted;                /* the pool's list */

/* The cache. */
bool exists, held;
byte entry, asOf;

inline drop() {
	state = DOWN; connected = false; tracks = false; due = false;
	confirmed = false; offered = false; adding = false; held = false
}

/* Tracker.Follow. */
inline follow() {
	followed = wanted;
	if
	:: state == LIVE && confirmed != followed -> drop()
	:: else
	fi
}

active proctype Server() {
	byte cuts = CUTS;
end:	do
	:: d_step { value < WRITES -> value++; due = due || tracks }
	:: d_step { cuts > 0 && connected -> cuts--; connected = false; tracks = false; due = false }
	od
}

/* The pool opens the server's tracker, at the start and after each failover. */
active proctype Pool() {
	byte failovers = FAILOVERS;
end:	do
	:: d_step { !hasTracker -> hasTracker = true; followed = wanted }
	:: atomic { hasTracker && !isSource && state == LIVE ->
#ifndef OPEN_WITHOUT_FOLLOW
			follow();
#endif
			isSource = true }
	:: d_step { failovers > 0 && isSource -> failovers--; drop(); hasTracker = false; isSource = false }
	od
}

active proctype Link() {
end:	do
	:: d_step { hasTracker && state == DOWN ->
			state = HANDSHAKE; connected = true; confirmed = followed; tracks = followed }
	:: atomic { state == HANDSHAKE ->
			if
#ifndef LIVE_WITH_OLD_LIST
			:: confirmed != followed -> drop()
			:: else -> state = LIVE; asOf = value
#else
			:: state = LIVE; asOf = value
#endif
			fi }
	:: d_step { state != DOWN && !connected -> drop() }
	:: d_step { state == LIVE && due -> due = false; held = false }

	/* The second CLIENT TRACKING ON, and its reply. No heartbeat runs between them. */
	:: d_step { state == LIVE && offered -> offered = false; adding = true; tracks = connected }
	:: d_step { adding && connected -> adding = false; confirmed = true }

#ifdef CONFIRM_BEFORE_FOLLOW
	:: d_step { state == LIVE && connected && !due && !adding -> asOf = value }
#else
	:: d_step { state == LIVE && connected && !due && !adding && isSource -> asOf = value }
#endif
	od
}

active proctype New() {
#ifdef CACHE_BEFORE_PREFIX
	exists = true;
#endif
	if
	:: d_step { offered = isSource && state == LIVE };
		!offered && !adding
	:: skip /* the prefix covers an earlier one, so it cannot be offered */
	fi;
	atomic { /* Pool.Retrack */
		wanted = true;
		if
#ifdef NO_RETRACK
		:: isSource -> followed = wanted
#else
		:: isSource -> follow()
#endif
		:: else
		fi
	};
	exists = true
}

active proctype Reader() {
end:	do
	:: d_step { exists && state == LIVE && !held -> held = true; entry = value }
	:: d_step { held -> assert(entry >= asOf) }
	od
}
