/*
 * One key, one server, and one node with RequireKeyTracking. See "Per-key tracking" in docs/design/coherence.md.
 *
 * A read on the tracking connection registers the key. The next write is pushed, and ends the registration. Heartbeats and
 * fills are single steps here, because protocol.pml checks their parts. Values and instants count writes, as they do there.
 */

#ifndef WRITES
#define WRITES 2
#endif
#ifndef CUTS
#define CUTS 1
#endif
#ifndef EVICTIONS
#define EVICTIONS 1 /* from a full tracking table */
#endif
#define FETCHES 2

#define BOUNDED 1 /* a hit or a joined fetch misses no write from before its notBefore */
#define FENCED  2 /* nor one from before a Fence that has returned */
#ifndef ONLY
#define ONLY 0
#endif
#define checked(property) (ONLY == 0 || ONLY == property)

mtype = { PUSH, PONG };

/* The server. */
byte value;
bool connected = true, registered;
chan link = [WRITES + EVICTIONS + 1] of { mtype, byte };

/* The node. */
bool live = true;
byte asOf, fenced;
bool held;              /* L1 has an entry of the current epoch */
byte entry;
bool flying, token;     /* a fetch runs; its token is current */
byte began, wanted;     /* of that fetch; wanted is the oldest value that all its readers accept */

inline push() {
	if
	:: registered -> link!PUSH, 0; registered = false
	:: else
	fi
}

active proctype Server() {
	byte cuts = CUTS, evictions = EVICTIONS;
end:	do
	:: atomic { value < WRITES -> value++; push() }
	:: atomic { evictions > 0 && registered -> evictions--; push() }
	:: atomic { cuts > 0 && connected -> cuts--; connected = false; registered = false }
#ifdef REDIRECT
	:: atomic { cuts > 0 -> cuts--; registered = false } /* the reading connection closes, and heartbeats go on */
#endif
	od
}

active proctype Link() {
	bool waiting;
end:	do
	:: atomic { live && connected && !waiting -> link!PONG, value; waiting = true }
	:: atomic { link?PONG, asOf -> waiting = false; if :: fenced = asOf :: skip fi }
	:: atomic { link?PUSH, _ -> held = false; entry = 0; token = false }
	:: atomic {
		live && !connected ->
		do :: link?_, _ :: empty(link) -> break od;
		live = false; waiting = false; token = false
	}
	:: atomic {
		!live ->
#ifdef RESUME_UNCHANGED
		held = held && asOf == value;
#else
		held = false; entry = 0;
#endif
		connected = true; live = true; asOf = value; token = false
	}
	od
}

active proctype Leader() {
	byte fetches = FETCHES, got;
	bool tracked;
end:	do
	:: fetches > 0 ->
#ifdef REGISTER_BEFORE_TOKEN
		atomic { registered = connected; tracked = connected };
#endif
		atomic { fetches--; flying = true; token = true; began = value };
		if
		:: atomic { connected -> registered = true; tracked = true; got = value }
		/* A large value is registered on the tracking connection, and read on a data connection. */
#ifdef REGISTER_AFTER_READ
		:: got = value; atomic { registered = connected; tracked = connected }
#else
		:: atomic { connected -> registered = true; tracked = true }; got = value
#endif
		/* The tracking connection is down or late, so a data connection answers. The late read may still run. */
		:: got = value;
			if :: registered = connected :: skip fi
		fi;
		atomic {
#ifdef FILL_UNREGISTERED
			tracked = true;
#endif
			assert(got >= wanted);
			if :: token && live && tracked -> held = true; entry = got :: else fi;
			flying = false; token = false; tracked = false; began = 0; wanted = 0; got = 0
		}
	od
}

#if defined(JOIN_BY_WATERMARK)
#define joinable ((began >= notBefore || asOf >= notBefore) && began >= fenced)
#elif defined(JOIN_PAST_FENCE)
#define joinable (began >= notBefore)
#else
#define joinable (began >= notBefore && began >= fenced)
#endif

/* Any number of other readers, with any bound. */
active proctype Readers() {
	byte notBefore, floor;
end:	do
	:: atomic {
		do :: notBefore < value -> notBefore++ :: break od;
		floor = (checked(BOUNDED) -> notBefore : 0);
		floor = (checked(FENCED) && fenced > floor -> fenced : floor);
		if
		:: live && held && asOf >= notBefore -> assert(entry >= floor)
		:: flying && token && joinable -> wanted = (floor > wanted -> floor : wanted)
		:: else
		fi;
		notBefore = 0; floor = 0
	}
	od
}
