/*
 * One key that Redis holds, and the readers of one node: monotonic reads while fetches overlap, as docs/design/coherence.md describes them
 * under "Shared fetches". Requests and replies overtake each other, and pushes are late. A value is the number of writes that produced it.
 *
 * The macros that take away one precaution each are listed in test/model/check, with the property that then fails.
 */

#ifndef WRITES
#define WRITES 1
#endif
#ifndef READERS
#define READERS 3 /* each reads once, and leads at most one flight, which has its number */
#endif
#ifndef WAITS
#define WAITS 1   /* flights that find a lease, wait, and fetch again */
#endif

#define NONE 255

byte value;                    /* in Redis */
bool due;                      /* a push is under way */
byte tokens;                   /* a bit for each flight whose token is current */
byte entry = NONE;             /* in L1 */
byte latest;                   /* the flight in the table; 0 is none */
byte waits = WAITS;
byte returned;                 /* the newest value that a read has returned */

typedef Flight {
	byte successor;
	byte content = NONE;   /* once it is published */
	byte expected = NONE;
	bool exclusive, fetching
};
Flight flight[READERS + 1];

#define current(f) ((tokens & (1 << f)) != 0)

/* Whether a flight has yet to compare its reply with what is expected of it. */
#ifdef EXPECTED_LATE
#define compares(f) true
#else
#define compares(f) flight[f].fetching
#endif

inline invalidate() { tokens = 0; entry = NONE }

active proctype Server() {
	byte writes = WRITES;

end:	do
	:: d_step { writes > 0 -> writes--; value++; due = true }
	:: d_step { due -> due = false; invalidate() }
	od
}

proctype Reader(byte me) {
	byte floor, got, joined;

	atomic {
		floor = returned;
		if
		:: entry != NONE -> got = entry; goto serve
		:: latest != 0 && current(latest) && flight[latest].content == NONE -> joined = latest; goto wait
		:: entry == NONE || latest != 0 -> /* also if it could join: its bound may be too strict */
			if
			:: latest != 0 -> invalidate(); flight[latest].successor = me; flight[me].exclusive = true
			:: else
			fi;
			tokens = tokens | (1 << me);
			latest = me
		fi
	};
	atomic {
		if
		:: waits > 0 -> waits--
		:: goto fetch
		fi;
		if
#ifdef RENEW_ANYWAY
		:: true ->
#else
		:: latest == me ->
#endif
			invalidate(); tokens = 1 << me; flight[me].exclusive = true
		:: else
		fi
	};

fetch:	flight[me].fetching = flight[me].exclusive;
	got = value;
	atomic {
		flight[me].fetching = false;
		if
#ifndef EXPECTED_IGNORED
		:: flight[me].expected != NONE && flight[me].expected != got -> flight[me].expected = NONE; goto again
#else
		:: false
#endif
		:: else
		fi;
		flight[me].expected = NONE;
		goto fill
	};
again:	got = value;

fill:	atomic {
		if
		:: current(me) -> entry = got
		:: skip /* L1 may refuse it */
		fi
	};

	/* Publish. */
	atomic {
		if
		:: flight[me].successor == 0
#ifdef ANY_SUCCESSOR
		:: flight[me].successor != 0 && flight[flight[me].successor].content != NONE
#else
		:: flight[me].successor != 0 && flight[flight[me].successor].content == got
#endif
		:: flight[me].successor != 0 && latest != 0 && current(latest) && compares(latest) &&
			(flight[latest].expected == NONE || flight[latest].expected == got) -> flight[latest].expected = got
		:: else ->
#ifndef OVERTAKEN_IGNORED
			invalidate()
#else
			skip
#endif
		fi;
		flight[me].content = got; flight[me].successor = 0; flight[me].exclusive = false
	};
	atomic { latest = (latest == me -> 0 : latest); tokens = tokens & ~(1 << me); goto serve };

wait:	atomic { flight[joined].content != NONE -> got = flight[joined].content };

serve:	atomic {
		assert(got >= floor); /* ORDERED: no read returns less than one that ended before it began */
		returned = (got > returned -> got : returned);
		floor = 0; got = 0; joined = 0
	}
}

init {
	byte i;

	atomic {
		for (i : 1 .. READERS) { run Reader(i) }
	}
}
