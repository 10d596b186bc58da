/*
 * A counter in the source, two nodes that increment it with Update and Store, a reader that loads it, and deletions of its key.
 * See "Writes to the database" in docs/design/coherence.md. The only property, COUNTED, is that each commit adds one to the source.
 *
 * A lock may expire at any time before its renewal, and after the commit. A Store that outlasts the lock is excluded.
 */

#ifndef DELETIONS
#define DELETIONS 1
#endif
#ifndef FAULTS
#define FAULTS 1  /* locks that expire, and nodes that never finish an update */
#endif
#define UPDATES 2 /* tries by each node */

#define NOTHING 0
#define VALUE 1
#define MARKER 2
byte kind = NOTHING;
byte content; /* of a value: the count; of a marker: its owner */
byte source;

byte holder;      /* of the lock, or 0 */
bool expired;     /* the lock's key stays, and another node may take it over */
bool storing[3];  /* the node is between its renewal and its commit */
byte faults = FAULTS;

#define holds(k, c) (kind == k && content == c)
inline put(k, c) { kind = k; content = c }

active proctype Deleter() {
	byte deletions = DELETIONS;
end:	do
	:: atomic {
		deletions > 0 -> deletions--; put(NOTHING, 0);
#ifdef LOCK_DELETED
		holder = 0; expired = false
#endif
	}
	od
}

active proctype Time() {
end:	do
	:: atomic { faults > 0 && holder != 0 && !expired && !storing[holder] -> faults--; expired = true }
	od
}

active proctype Reader() {
	byte got;
end:	do
	:: atomic { kind == NOTHING -> put(MARKER, 3) };
		got = source;
		atomic { if :: holds(MARKER, 3) -> put(VALUE, got) :: else fi; got = 0 }
	od
}

proctype Node(byte me) {
	byte updates = UPDATES, got, oldKind, old;
	bool dirty;

	do
	:: updates == 0 -> break
	:: updates > 0 ->
		updates--;
#ifndef NO_LOCK
		atomic { holder == 0 || expired -> dirty = expired; holder = me; expired = false };
#ifndef TRUST_ABANDONED
		atomic { if :: dirty -> put(NOTHING, 0) :: else fi };
#endif
#endif
		/* Read the key, or load it under a marker. */
		if
		:: atomic { kind == VALUE -> got = content; oldKind = VALUE; old = content }
		:: atomic { kind == NOTHING -> put(MARKER, me); oldKind = MARKER; old = me }; got = source
		fi;
#ifndef NO_LOCK
		atomic {
			if
#ifdef NO_RENEWAL
			:: true
#else
			:: holder == me -> expired = false
			:: else -> if :: holds(MARKER, me) -> put(NOTHING, 0) :: else fi; goto next
#endif
			fi;
			storing[me] = true
		};
#endif
		atomic { if :: holds(oldKind, old) -> put(MARKER, me) :: else -> storing[me] = false; goto unlock fi };
		atomic {
			if
			:: assert(got == source); source = got + 1
			:: got = 255 /* Store fails */
			fi;
			storing[me] = false
		};
		atomic {
			if
			:: holds(MARKER, me) && got != 255 -> put(VALUE, got + 1)
			:: !holds(MARKER, me) || got == 255 -> put(NOTHING, 0)
#ifndef NO_LOCK
			:: faults > 0 -> /* Redis hears no more of this update, so its marker and its lock expire */
				faults--;
				if :: holds(MARKER, me) -> put(NOTHING, 0) :: else fi;
				if :: holder == me -> expired = true :: else fi;
				goto next
#endif
			fi
		};
unlock:		atomic { if :: holder == me -> holder = 0; expired = false :: else fi };
next:		atomic { got = 0; oldKind = 0; old = 0; dirty = false }
	od
}

init {
	atomic { run Node(1); run Node(2) }
}
