/*
 * One key, one server, one node: pushes, heartbeat, fence, fill, read, shared fetch and own write, as docs/design/coherence.md
 * describes them. What runs on a goroutine, a connection or a queue of its own is a process or a channel of its own here, and
 * every access to what they share is a step of its own; the checker tries every order.
 *
 * Values are versions: the value of the key is the number of writes that the server has executed. So is an instant: the number
 * of writes executed by then. Two instants without a write between them are one here, which allows the node more than its
 * clock does, never less. The properties hold for executed writes, and so for acknowledged ones.
 *
 * The macros that take away one precaution each are listed in test/model/check, with the property that then fails.
 */

/* How much happens. */
#ifndef OTHERS
#define OTHERS 1     /* writes by other clients */
#endif
#ifndef OWNS
#define OWNS 1       /* writes by this node */
#endif
#ifndef FLUSHES
#define FLUSHES 0    /* FLUSHALLs */
#endif
#ifndef CUTS
#define CUTS 0       /* connections that break, noticed early or late, with what was under way lost from any point on */
#endif
#ifndef REFILLS
#define REFILLS 1    /* whether the node keeps what a lost link covered, and reads it again */
#endif
#ifndef FENCES
#define FENCES 0     /* calls of Fence */
#endif
#ifndef NEIGHBOURS
#define NEIGHBOURS 0 /* invalidations of another key of the same stripe */
#endif
#ifndef EVICTIONS
#define EVICTIONS 0  /* of the key's entry, for room */
#endif
#ifndef FILLS
#define FILLS 2      /* values that L1 takes; it refuses more */
#endif
#ifndef READS
#define READS 1      /* by the first of two readers */
#endif
#ifndef OTHER_READS
#define OTHER_READS 1 /* by the second one */
#endif
#define READERS 2

/* The properties. ONLY restricts a run to one of them. */
#define BOUNDED 1 /* a read returns no value overwritten before its notBefore */
#define FRESH   2 /* the same, notBefore being the beginning of the read: linearizable, as there is one copy to read from */
#define OWN     3 /* a read that begins after a write of this node has returned returns that write or a later one */
#define FENCED  4 /* a read that begins after a Fence has returned misses no write executed before it was called */
#define ENDED   5 /* what a lost link or a flush has ended is not served to a read that begins after */
#define FILLED  6 /* while the link is up and nothing is on its way, L1 holds nothing servable that is out of date */
#define ORDERED 7 /* among reads that accept anything, none returns less than one that has ended before, and was asked and answered in one epoch */
#ifndef ONLY
#define ONLY 0
#endif
#define checked(property) (ONLY == 0 || ONLY == property)
#define later(a, b) (a > b -> a : b)

mtype = { PUSH, PUSH_ALL, PONG }; /* what the server sends on the link */

/* The server, and the link's connection to it. */
byte value;                   /* the number of writes executed so far */
bool connected;               /* pushes are sent on the connection, and it is not broken */
bool due, dueAll;             /* what the next broadcast pushes */
bool dueAtSend;               /* ... which was due when the latest PING was sent */
bool overdue;                 /* ... which must come before the next PING is processed */
bool ping;                    /* a PING is on its way or waits */
chan link = [2] of { mtype }; /* pushes and replies, in order */

/* The node's L1. */
byte generation;              /* of the key's stripe */
byte epoch, lastEpoch;        /* of the shard; epoch 0 is none */
byte asOf;
byte kept;                    /* the first epoch of what stays from before a loss although no read gets it; 0 is none */
byte stored;                  /* the entry of the key; 0 is none */
typedef Entry { byte value, epoch };
Entry entry[FILLS + 1];
byte fills;

/* The fetches under way, by the reader that leads them. */
typedef Flight { byte generation, epoch, lastEpoch, began };
Flight flight[READERS + 1];
byte current;                 /* the one that may be joined; 0 is none */
byte waitsFor[READERS + 1];   /* a reader has joined the flight of that other one */
byte handed[READERS + 1];     /* and been given this */

/* What the properties speak of. */
byte own;                     /* the latest write of this node that has returned */
byte fenced;                  /* when the latest Fence that has returned was called */
byte ended;                   /* the latest epoch that the node knows to be over */
byte returned;                /* the latest version that a read has returned */
bool behind = true;           /* the node has not yet done all that it has received, or has no link */

/* One step, because the server executes commands on one thread. */
inline execute() {
	value++;
	due = due || connected
}

/* The generation moves and the entry goes in one step, under the lock that a fill takes, too. */
inline invalidate() {
#ifdef DELETE_BEFORE_GENERATION
	stored = 0;
	generation++
#else
	atomic { generation++; stored = 0 }
#endif
}

/* Whether an entry is from before a loss. */
#define isKept(e) (kept != 0 && entry[e].epoch >= kept && entry[e].epoch != epoch)

/* Somebody asks for the key who may find something newer than what is kept. */
inline overtake() {
#ifndef NOT_OVERTAKEN
	if
	:: kept != 0 ->
		generation++;
		stored = (stored != 0 && isKept(stored) -> 0 : stored)
	:: else
	fi
#else
	skip
#endif
}

active proctype Server() {
	byte others = OTHERS, flushes = FLUSHES, cuts = CUTS;

end:	do
	:: others > 0 ->
		d_step { others--; execute() }
	:: flushes > 0 ->
		d_step { flushes--; value++; due = false; dueAll = connected }

	/* Once a turn of the event loop. A reply may precede it, even that of a command sent after the write was acknowledged. */
	:: connected && nfull(link) && (due || dueAll) ->
		atomic {
			if
			:: dueAll -> link!PUSH_ALL
			:: else -> link!PUSH
			fi;
			due = false; dueAll = false; overdue = false; dueAtSend = false
		}
	/* What was due when a PING was sent is pushed before the next PING. A later write may not be. */
	:: connected && nfull(link) && ping && !overdue ->
		atomic { ping = false; overdue = dueAtSend; dueAtSend = false; link!PONG }

	:: cuts > 0 && connected ->
		d_step { cuts--; connected = false; behind = true; due = false; dueAll = false; ping = false; overdue = false; dueAtSend = false }
	od
}

/* The node's end of the link. */
active proctype Link() {
	bool live;
	bool waiting;             /* for a PONG */
	byte sent, sentBefore;    /* when the last PING was sent, and the one before */
	byte fences = FENCES, fenceCalled, fenceLeft;
	byte neighbours = NEIGHBOURS;

end:	do
	/* CLIENT TRACKING ON, answered. Epoch and as-of are published in one step. */
	:: !live && !connected ->
		sent = value;
		connected = true;
#ifdef FLUSH_AFTER_RECONNECT
		asOf = later(sent, asOf);
#endif
		d_step {
			asOf = later(sent, asOf);
#ifndef FLUSH_BEFORE_RECONNECT
			lastEpoch++;
			epoch = lastEpoch;
#endif
			sentBefore = sent;
			live = true;
			behind = !connected
		}

	/* The end of the connection, or a heartbeat that was not answered in time. */
	:: live && !connected ->
		d_step {
			do
			:: nempty(link) -> link?_
			:: empty(link) -> break
			od;
			live = false; waiting = false; sent = 0; sentBefore = 0; fenceCalled = 0; fenceLeft = 0;
			ended = epoch;
#ifdef FLUSH_BEFORE_RECONNECT
			lastEpoch++;
			epoch = lastEpoch
#else
#ifndef FLUSH_AFTER_RECONNECT
			kept = (REFILLS && kept == 0 -> epoch : kept);
			epoch = 0
#endif
#endif
		}

	:: live && !waiting ->
		d_step {
			sentBefore = sent; sent = value; waiting = true; ping = connected; dueAtSend = due || dueAll
		}
	/* Fence: counts round trips that begin after the call. */
	:: live && !waiting && fences > 0 && fenceLeft == 0 ->
		d_step {
			fences--; fenceCalled = value;
#ifdef ONE_ROUND_TRIP_FENCE
			fenceLeft = 1
#else
			fenceLeft = 2
#endif
		}
	:: live && link?[PONG] ->
		d_step {
			link?PONG;
			waiting = false;
#ifdef AS_OF_LAST_REQUEST
			asOf = later(sent, asOf);
#else
			asOf = later(sentBefore, asOf);
#endif
			if
			:: fenceLeft > 0 ->
				fenceLeft--;
				if
				:: fenceLeft == 0 -> fenced = fenceCalled; fenceCalled = 0
				:: fenceLeft > 0
				fi
			:: fenceLeft == 0
			fi
		}

	:: live && link?[PUSH] ->
		atomic { link?PUSH; behind = true };
		invalidate();
		behind = !connected

	:: live && link?[PUSH_ALL] ->
		d_step { link?PUSH_ALL; ended = epoch; lastEpoch++; epoch = lastEpoch; kept = 0 }

	:: neighbours > 0 ->
		d_step { neighbours--; generation++ }
	od
}

/* Once there is a link again, the node reads again what L1 has kept from before, and forgets the rest in the end. */
active proctype Refill() {
	byte wasGeneration, wasEpoch, got;
#ifdef REFILL_BEFORE_LINK
	bool looked;
#endif

end:	do
#ifdef REFILL_BEFORE_LINK
	:: d_step { CUTS > 0 && kept != 0 && epoch == 0 && !looked -> got = value; looked = true }
	:: looked && epoch != 0 && kept != 0 ->
		atomic { wasGeneration = generation; wasEpoch = epoch; looked = false };
#else
	:: atomic { CUTS > 0 && kept != 0 && epoch != 0 && stored != 0 && isKept(stored) && fills < FILLS ->
			wasGeneration = generation; wasEpoch = epoch };
		got = value;
#endif
		atomic {
			if
#ifdef REFILL_ANYWAY
			:: fills < FILLS ->
#else
			:: generation == wasGeneration && fills < FILLS ->
#endif
				fills++;
				entry[fills].epoch = wasEpoch;
				entry[fills].value = got;
				stored = fills
			:: else
			fi;
			wasGeneration = 0; wasEpoch = 0; got = 0
		}
	:: d_step { CUTS > 0 && kept != 0 && epoch != 0 -> kept = 0 }
	od
}

/* What the policy lets go. */
active proctype Policy() {
	byte evictions = EVICTIONS;

end:	do
	:: atomic { evictions > 0 && stored != 0 -> evictions--; stored = 0 }
	od
}

/* A write of this node. */
active proctype Writer() {
	byte wrote;

	if
	:: OWNS > 0 ->
#ifndef NO_LOCAL_INVALIDATION
#ifndef NO_LOCAL_INVALIDATION_BEFORE
		invalidate();
#endif
#endif
		d_step { execute(); wrote = value };
#ifndef NO_LOCAL_INVALIDATION
#ifndef NO_LOCAL_INVALIDATION_AFTER
		invalidate();
#endif
#endif
		own = wrote
	:: OWNS == 0
	fi
}

/* Whether nothing has ended the token of a fetch. One that was taken without an epoch is over once there has been one. */
#ifdef EPOCH_ALONE
#define good(f) (generation == flight[f].generation && epoch == flight[f].epoch)
#else
#define good(f) (generation == flight[f].generation && epoch == flight[f].epoch && lastEpoch == flight[f].lastEpoch)
#endif

/* Whether a fill finds the generation of its token. */
#ifdef CHECK_BEFORE_FILL
#define unmoved(f) true
#else
#define unmoved(f) (generation == flight[f].generation)
#endif

/* Whether a reader may take the result of a fetch that another one leads. */
#ifdef UNCHECKED_JOIN
#define joinable(f) true
#else
#define joinable(f) (good(f) && (flight[f].began >= notBefore || seenAsOf >= notBefore))
#endif

proctype Reader(byte me; byte reads) {
	byte notBefore;
	byte floor;        /* the oldest version that the read may return */
	byte endedBefore;
	byte seenAsOf, seenEpoch;
	byte e, got;
	bool late;         /* the answer is from another epoch than the question, or somebody else's */

	do
	:: reads == 0 -> break
	:: reads > 0 ->
		atomic {
			reads--;
			if
			:: ONLY == ORDERED -> notBefore = 0
			:: ONLY != ORDERED -> notBefore = value
			:: value > 0 && ONLY != FRESH && ONLY != ORDERED -> notBefore = value - 1
			:: value > 1 && ONLY != FRESH && ONLY != ORDERED -> notBefore = 0
			fi;
			floor = 0;
			if :: checked(BOUNDED) || checked(FRESH) -> floor = notBefore :: else fi;
			if :: checked(OWN) -> floor = later(own, floor) :: else fi;
			if :: checked(FENCED) -> floor = later(fenced, floor) :: else fi;
			if :: ONLY == ORDERED -> floor = returned :: else fi;
			endedBefore = ended
		}

look:		/* As-of and epoch in one step, then the entry. */
#ifdef AS_OF_AFTER_LOOKUP
		e = stored;
#endif
#ifdef EPOCH_BEFORE_AS_OF
		seenEpoch = epoch;
		seenAsOf = asOf;
#else
		atomic { seenAsOf = asOf; seenEpoch = epoch };
#endif
		atomic {
#ifndef AS_OF_AFTER_LOOKUP
			e = stored;
#endif
			if
			:: e == 0 || entry[e].epoch != seenEpoch -> goto miss
			:: else
			fi;
			seenEpoch = 0
		};
#ifndef NO_AS_OF_CHECK
		if
		:: seenAsOf < notBefore ->
			atomic {
				e = 0; seenAsOf = 0;
				if
				:: asOf >= notBefore -> goto look /* after a fence */
				:: goto miss                      /* there was no link to fence */
				fi
			}
		:: else
		fi;
#endif
		atomic {
			got = entry[e].value;
			assert(!checked(ENDED) || entry[e].epoch > endedBefore);
			goto serve
		};

miss:		atomic { e = 0; seenEpoch = 0; seenAsOf = asOf };
#ifdef JOIN_AS_OF_LAST
		e = current;
		if
		:: e != 0 && good(e)
		:: else -> e = 0
		fi;
		seenAsOf = asOf;
		if
		:: atomic { e != 0 && e == current && seenAsOf >= notBefore -> waitsFor[me] = e; e = 0; goto wait }
		:: else -> e = 0; seenAsOf = 0
		fi;
#endif
		atomic {
			if
			:: current != 0 && joinable(current) ->
				waitsFor[me] = current;
				goto wait
			:: else ->
				current = me;
				overtake();
				flight[me].generation = generation; /* the token */
				flight[me].epoch = epoch;
				flight[me].lastEpoch = lastEpoch;
				flight[me].began = value;
				seenAsOf = 0
			fi
		};
		atomic { got = value; late = ONLY == ORDERED && lastEpoch != flight[me].lastEpoch }; /* the server executes the GET; from here on the reply is under way */
		/* The fill compares the token and puts the entry in, in one step. L1 may refuse it. */
#ifdef CHECK_BEFORE_FILL
		if :: generation != flight[me].generation -> flight[me].epoch = 0 :: else fi;
#endif
		atomic {
			if
#ifdef NO_TOKEN
			:: epoch != 0 && fills < FILLS ->
				fills++;
				entry[fills].epoch = epoch;
#else
			:: flight[me].epoch != 0 && fills < FILLS && unmoved(me) ->
				fills++;
				entry[fills].epoch = flight[me].epoch;
#endif
				entry[fills].value = got;
				stored = fills
			:: else -> overtake()
			fi;
			for (e : 1 .. READERS) {
				if
				:: waitsFor[e] == me -> waitsFor[e] = 0; handed[e] = got
				:: else
				fi
			};
			current = (current == me -> 0 : current);
			flight[me].generation = 0; flight[me].epoch = 0; flight[me].lastEpoch = 0; flight[me].began = 0;
			goto serve
		};

wait:		atomic { waitsFor[me] == 0 -> got = handed[me]; handed[me] = 0; late = ONLY == ORDERED };

serve:		atomic {
			assert(got >= floor);
			returned = (ONLY == ORDERED && !late -> later(got, returned) : returned);
			late = false;
			e = 0; got = 0; notBefore = 0; floor = 0; endedBefore = 0; seenAsOf = 0; seenEpoch = 0
		}
	od
}

/* Looks after every step. */
never {
	do
	:: assert(!checked(FILLED) || behind || due || dueAll || nempty(link)
		|| stored == 0 || entry[stored].value == value || entry[stored].epoch != epoch)
	od
}

init {
	atomic { run Reader(1, READS); run Reader(2, OTHER_READS) }
}
