/*
 * One key that Redis holds, and the readers of one node: monotonic reads while fetches overlap, as docs/design/coherence.md describes them
 * under "Overlapping fetches". Requests and replies overtake each other, and pushes are late. A value is the number of writes that produced it.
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
#define WAITS 1   /* flights that find a lease, and then fetch again or load */
#endif
#ifndef OUTAGES
#define OUTAGES 0 /* flights that get no reply, and then load without a lease */
#endif

#define NONE 255
#define OUTAGE 253
#define UNKNOWN 254

byte value;                    /* in Redis */
bool due;                      /* a push is under way */
byte tokens;                   /* a bit for each flight whose token is current; bit 0 is that of the load without a lease */
byte entry = NONE;             /* in L1 */
byte latest;                   /* the flight in the table; 0 is none */
byte running;                  /* the flights that have not been removed */
bool overlap;                  /* the flight in the table has overtaken another */
byte found = NONE;             /* what any of the flights has found last */
byte waits = WAITS, outages = OUTAGES;
bool loading;                  /* a load without a lease has claimed the key */
byte returned;                 /* the newest value that a read has returned */

typedef Flight {
	byte result = NONE;    /* once it is published */
	byte expected = NONE;
	bool lateJoin;
	bool closed;
	bool unknown
};
Flight flight[READERS + 1];

#define current(f) ((tokens & (1 << f)) != 0)

inline invalidate() { tokens = 0; entry = NONE }

inline startAfresh() { invalidate(); found = NONE }

inline forgetExpected() { flight[me].expected = NONE; flight[me].lateJoin = false }

inline compare(content) {
	if
#ifndef CONFLICT_IGNORED
	:: overlap && found != NONE && found != content -> invalidate()
#else
	:: false
#endif
	:: else
	fi;
	found = content;
	flight[me].unknown = (content == UNKNOWN);
	if
	:: latest != me && content < OUTAGE && current(latest) -> flight[latest].expected = content
	:: else
	fi
}

inline orderLoad() {
	compare(OUTAGE);
#ifndef LOAD_CLOSES_NOTHING
	flight[latest].closed = true
#endif
}

inline fill() {
	if
	:: current(me) -> entry = got; replaces = false
	:: skip /* L1 may refuse it */
	fi
}

inline dropReplaced() {
	if
	:: replaces -> replaces = false; invalidate()
	:: else
	fi
}

/* The leader's read returns when its flight is published. */
inline finish() {
	assert(got >= floor); /* ORDERED: no read returns less than one that ended before it began */
	returned = (got > returned -> got : returned);
	floor = 0
}

active proctype Server() {
	byte writes = WRITES;

end:	do
	:: d_step { writes > 0 -> writes--; value++; due = true }
	:: d_step { due -> due = false; invalidate() }
	od
}

proctype Reader(byte me) {
	byte floor, got, joined;
	bool replaces;

	atomic {
		floor = returned;
		if
		:: entry != NONE -> got = entry; finish(); goto done
		:: latest != 0 && current(latest) && !flight[latest].closed && flight[latest].result == NONE ->
			joined = latest; flight[joined].lateJoin = (flight[joined].expected != NONE); goto wait
		:: true -> /* also if it could hit or join: its bound may be too strict */
			overlap = (latest != 0);
			if
			:: overlap && (found == UNKNOWN || flight[latest].unknown) -> startAfresh()
			:: else
			fi;
			tokens = tokens | (1 << me);
			replaces = (entry != NONE);
			latest = me; running++
		fi
	};
	atomic {
		if
		:: waits > 0 && !flight[me].lateJoin -> waits--; forgetExpected(); compare(UNKNOWN); dropReplaced()
		:: outages > 0 && !flight[me].lateJoin -> outages--; forgetExpected(); compare(OUTAGE); goto outage
		:: goto fetch
		fi
	};
	atomic {
		if
		:: latest == me -> startAfresh(); tokens = 1 << me; flight[me].unknown = false; flight[me].closed = false; goto fetch
		:: goto fetch
		:: got = value /* a load */
		fi
	};
	atomic {
		compare(UNKNOWN);
		if
		:: latest != me -> invalidate()
		:: else
		fi;
		flight[me].result = got; finish(); goto remove
	};

outage:	atomic { !loading -> loading = true; orderLoad(); tokens = tokens | 1 };
	got = value;
	atomic { orderLoad() };
	atomic {
		if
		:: current(0) -> entry = got
#ifdef KEPT_STAYS
		:: skip
#else
		:: invalidate() /* L1 may refuse it */
#endif
		fi;
		loading = false
	};
	atomic { orderLoad(); flight[me].result = got; finish(); goto remove };

fetch:	got = value;
#ifdef FILL_BEFORE_COMPARE
	atomic { fill() };
#endif
	atomic {
		compare(got);
		if
#ifndef EXPECTED_IGNORED
		:: flight[me].lateJoin && flight[me].expected != got -> forgetExpected(); goto fetch
#else
		:: false
#endif
		:: else -> forgetExpected()
		fi
	};
	atomic { fill(); dropReplaced() };
	atomic { flight[me].result = got; finish() };

remove:	atomic {
		running--;
		if
#ifdef LATEST_ENDS_OVERLAP
		:: latest == me ->
#else
		:: running == 0 ->
#endif
			latest = 0; overlap = false; found = NONE
		:: else
		fi;
		goto done
	};

wait:	atomic { flight[joined].result != NONE -> got = flight[joined].result; finish() };
done:	atomic { got = 0; joined = 0 }
}

init {
	byte i;

	atomic {
		for (i : 1 .. READERS) { run Reader(i) }
	}
}
