/*
 * A link to a replica, and beats: how a node learns how far behind its primary the link is. One key, two servers that are the
 * primary in turn, one replica, one node, and up to two writers of beats. See docs/design/coherence.md.
 *
 * As in protocol.pml, an instant is the number of writes executed by then, and so is a value. What L1 does with tokens is shown
 * there: here a value is read and kept in one step. The clock of each writer of beats is off by another amount.
 *
 * The lease that keeps others from writing beats is left out: nothing rests on it. A writer may stop at any step, as a slow one does.
 *
 * The macros that take away one precaution each are listed in test/model/check, with the property that then fails.
 */

#ifndef WRITES
#define WRITES 2
#endif
#ifndef BEATS
#define BEATS 3     /* by the first writer of beats */
#endif
#ifndef WRITERS
#define WRITERS 1   /* of beats; the second writes one */
#endif
#ifndef FAILOVERS
#define FAILOVERS 0 /* the node reads from server 0 all the time, whether that is the primary or not */
#endif
#ifndef RESYNCS
#define RESYNCS 0   /* full ones: the replica skips what it has missed, and says that everything may have changed */
#endif
#ifndef HANDOVER
#define HANDOVER 0  /* the node has a link to the primary first, and leaves it for that to the replica */
#endif
#ifndef SLOTS
#define SLOTS 0     /* 1: the primary, a node of a cluster, loses the slot of the key. Another one executes the writes from then on, and tells the node nothing in time */
#endif
#ifndef REFUSALS
#define REFUSALS 0  /* writes that the replica refuses: it pushes nothing, and its later answers say that there was a refusal */
#endif
#ifndef FILLS
#define FILLS 2     /* of L1, each from the primary or from the replica */
#endif

/* Whether a beat was executed by the server that the node reads from. */
#ifdef ANY_PRIMARY
#define executedHere(h) true
#else
#define executedHere(h) (h % 2 == 0)
#endif

/* Whether a beat comes from the writer whose clock is known. */
#ifdef ANY_WRITER
#define fromWriter(w) true
#else
#define fromWriter(w) (w == by)
#endif

/* Whether the link to the primary has told of everything from before the link to the replica. */
#ifdef MOVE_AT_ONCE
#define continued true
#else
#define continued (asOf >= since)
#endif

/* What a beat says of the history and, in a cluster, of the slot: that it is lost, by the answer to a question that the writer asked after the instant sent. */
#define LOST 4
#ifdef IGNORE_SLOTS
#define toldWith(history, lost) history
#else
#define toldWith(history, lost) (history + LOST * lost)
#endif

/* Whether the link to the replica tells the same of the slot as the link to the primary. */
#ifdef MOVE_WITH_ANY_SLOTS
#define sameSlots true
#else
#define sameSlots (SLOTS == 0 || (known > 0 && (known - 1) / LOST == disowned))
#endif

/* The property. */
#define COVERED 1   /* what L1 may serve has all writes that were executed before the as-of */
#ifndef ONLY
#define ONLY 0
#endif
#define checked(property) (ONLY == 0 || ONLY == property)
#define later(a, b) (a > b -> a : b)

/* The as-of moves, and an entry is made, under this. Nothing else can break the property. */
#define judge() assert(!checked(COVERED) || !held || entry >= asOf)

mtype = { WRITE, BEAT, KEY, ALL, PONG };

/* The primary. */
byte value;                        /* the number of writes executed so far */
byte history;                      /* the number of failovers so far: server 0 is the primary while it is even */
byte frozen;                       /* what server 0 holds while it is none */
bool lost;                         /* the slot of the key */

/*
 * What the replica has yet to execute: a write and its number, or a beat. A beat has its writer, its number, when it was sent,
 * the last beat that the writer has heard of, when that was, and the history that it belongs to.
 */
chan stream = [3] of { mtype, byte, byte, byte, byte, byte, byte };
bool refused;                      /* the replica has not executed some write */
byte applied;                      /* the writes that the replica has executed, or loaded */
byte pushed[3];                    /* by the replica, to all its followers: the last beat of each writer */

/* The link to the replica. */
chan link = [4] of { mtype, byte, byte, byte, byte, byte, byte };
bool ping;

/* The node's L1. */
bool held;                         /* there is an entry that may be served */
byte entry;
byte asOf;
bool left;                         /* the node has given up the replica, and L1 keeps nothing under its link */
bool disowned;                     /* the node has been told that the slot is lost */

/* The two links while the node moves from one to the other. */
bool followed = !HANDOVER;         /* the replica tells the node what changes */
bool moved = !HANDOVER;            /* and it alone */
byte since;                        /* when it began to */

active proctype Primary() {
	byte writes = WRITES, failovers = FAILOVERS, slots = SLOTS;

end:	do
	:: atomic { writes > 0 && !lost && nfull(stream) -> writes--; value++; stream!WRITE(value, 0, 0, 0, 0, 0) }
	:: atomic { writes > 0 && lost -> writes--; value++ }
	:: atomic { slots > 0 -> slots--; lost = true }
	:: failovers > 0 ->
		d_step {
			failovers--; history++;
			if :: history % 2 == 1 -> frozen = value :: else -> frozen = 0 fi
		}
	od
}

/* A writer of beats, which follows the replica as well. All times are on its own clock. */
proctype Beater(byte me) {
	byte n, sent, heard, heardAt, skew = 2 * me;
	bool gone;

end:	do
	:: atomic {
		pushed[me] > heard ->
		heard = pushed[me];
#ifdef HEARD_WHEN_SENT
		heardAt = sent
#else
		heardAt = value + skew
#endif
	   }
#ifdef HEARD_OF_ANOTHER
	:: atomic { pushed[3 - me] > heard -> heard = pushed[3 - me]; heardAt = value + skew }
#endif
	:: n < (me == 1 -> BEATS : 1) ->
#ifdef SLOTS_BEFORE
		gone = lost;
#endif
		sent = value + skew;
#if SLOTS && !defined(SLOTS_BEFORE)
		gone = lost;
#endif
		/* On its way. */
		atomic {
			nfull(stream) ->
			n++;
			stream!BEAT(me, n, sent, heard, heardAt, toldWith(history, gone))
#ifdef ANY_REPLICA
			; pushed[me] = n /* another one was faster */
#endif
		}
	od
}

active proctype Replica() {
	bool due, beatDue, loading, overdue;
	byte w, n, s, e, a, h;
	byte writer, beat, sent, heard, heardAt, executed;
	byte resyncs = RESYNCS, refusals = REFUSALS;

end:	do
	:: atomic { !loading && stream?[WRITE] -> stream?WRITE(n, _, _, _, _, _); applied = n; due = followed; n = 0 }
	:: atomic { refusals > 0 && !loading && stream?[WRITE] -> stream?WRITE(_, _, _, _, _, _); refusals--; refused = true }
	:: atomic {
		!loading && !beatDue && stream?[BEAT] ->
		stream?BEAT(w, n, s, e, a, h);
		writer = w; beat = n; sent = s; heard = e; heardAt = a; executed = h; beatDue = true;
		w = 0; n = 0; s = 0; e = 0; a = 0; h = 0
	   }
	/* Once a turn of the event loop, to all followers, prefix by prefix: a beat may come before a key that was written earlier. */
	:: atomic {
		(due || beatDue) && len(link) < 3 ->
		if
		:: beatDue ->
			pushed[writer] = later(beat, pushed[writer]);
			if :: followed -> link!BEAT(writer, beat, sent, heard, heardAt, executed) :: else fi
		:: else
		fi;
		if :: due -> link!KEY(0, 0, 0, 0, 0, 0) :: else fi;
		due = false; beatDue = false; overdue = false;
		writer = 0; beat = 0; sent = 0; heard = 0; heardAt = 0; executed = 0
	   }
	:: atomic { ping && !overdue && nfull(link) -> ping = false; overdue = due || beatDue; link!PONG(refused, 0, 0, 0, 0, 0) }

	/* The primary saves what it holds, and the stream goes on from there. The replica loads that some time later. */
	:: resyncs > 0 && !loading ->
		d_step {
			resyncs--; loading = true;
			do
			:: nempty(stream) -> stream?_, _, _, _, _, _, _
			:: empty(stream) -> break
			od;
			n = value
		}
	:: atomic {
		loading && nfull(link) ->
		loading = false; applied = n; n = 0;
		if :: followed -> link!ALL(0, 0, 0, 0, 0, 0) :: else fi
	   }
	od
}

active proctype Node() {
	byte known;                         /* the history of the last beat, and one; 0 before the first */
	byte by;                            /* the writer whose beats count */
	byte mark[BEATS + 1];               /* for each of its beats: an instant before the push of it, and one; 0 before that came */
	bool compared;
	byte base, anchor;                  /* when the clock of the writer was at anchor, that of the node was at base or later */
	byte heard;                         /* of the highest beat: when it was executed, or earlier */
	byte heardBefore;                   /* the same, when the last question was sent on the link */
	bool waiting;
#ifdef CHECK_OF_LAST_ANSWER
	bool suspect;
#endif
	byte asked, told;                   /* when the last question was sent, and the last one that has been answered */
	byte w, n, s, e, a, h, i;
	byte delivered;                     /* by the link to the primary */

end:	do
	/* The link to the primary, before the move. */
	:: !moved && delivered < value && lost == disowned ->
		d_step { delivered++; held = false }
	:: !moved && lost && !disowned ->
		d_step { disowned = true; held = false }
	:: !moved && delivered > asOf -> d_step { asOf = delivered; judge() }
	:: !followed ->
		d_step { since = value; followed = true }
	:: !moved && followed && continued && sameSlots -> moved = true

	:: followed && link?[BEAT] ->
		d_step {
			link?BEAT(w, n, s, e, a, h);
			if
			:: executedHere(h) ->
				if
				:: known != h + 1 ->
					known = h + 1; heard = 0; heardBefore = 0;
#ifndef ANY_HISTORY
					if :: moved -> held = false; disowned = h >= LOST :: else -> since = value fi
#endif
				:: else
				fi;
				if
				:: !fromWriter(w) ->
					by = w; compared = false; base = 0; anchor = 0;
					for (i : 0 .. BEATS) { mark[i] = 0 };
					i = 0
				:: else
				fi;
#ifdef MARK_AT_PUSH
				mark[n] = value + 1;
#else
				mark[n] = told + 1;
#endif
				if
				:: e > 0 && mark[e] > 0 && (!compared || mark[e] - 1 + s - a >= base + s - anchor) ->
					compared = true; base = mark[e] - 1; anchor = a
				:: else
				fi;
				if
				:: compared && s >= anchor -> heard = later(base + s - anchor, heard)
				:: else
				fi
			:: else
			fi;
			w = 0; n = 0; s = 0; e = 0; a = 0; h = 0
#ifdef NO_QUESTION_AFTER_BEAT
			; if :: moved -> asOf = later(heard, asOf); judge() :: else fi
#endif
		}
#if WRITERS > 1
	/* While two nodes write, the node may pass over the beats of the one that does not count. */
	:: by > 0 && link?[BEAT(eval(3 - by))] -> link?BEAT(_, _, _, _, _, _)
#endif
	:: followed && link?[KEY] ->
		d_step { link?KEY(_, _, _, _, _, _); held = false }
	:: followed && link?[ALL] ->
		d_step {
			link?ALL(_, _, _, _, _, _)
#ifndef IGNORE_RESYNC
			; held = false
#endif
		}

	/* Round trips on the link to the replica. */
	:: followed && !waiting && (value > asked || heard > heardBefore) -> /* else it would change nothing */
		d_step { waiting = true; ping = true; asked = value; heardBefore = heard }
	:: link?[PONG] ->
		d_step {
			link?PONG(w, _, _, _, _, _);
			waiting = false; told = asked;
#if defined(CHECK_OF_LAST_ANSWER)
			left = left || suspect; suspect = w;
#elif !defined(TRUST_REPLICA)
			left = left || w;
#endif
			w = 0;
			if
			:: left -> held = false
			:: moved && !left -> asOf = later(heardBefore, asOf); judge()
			:: else
			fi
		}
	od
}

/* Reads the key at the server that the node takes for the primary, or at the replica if that has come to the as-of. */
active proctype Reader() {
	byte fills = FILLS;

end:	do
	:: atomic { !left && fills > 0 && !lost -> fills--; held = true; entry = (history % 2 == 0 -> value : frozen); judge() }
	:: atomic { !left && moved && !disowned && fills > 0 && applied >= asOf -> fills--; held = true; entry = applied; judge() }
	od
}

init {
	atomic { run Beater(1); if :: WRITERS > 1 -> run Beater(2) :: else fi }
}
