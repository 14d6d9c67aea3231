/*
 * The consumer: one partition with three events of one key, two members of its group, two workers for what is parked. What the
 * relay's model shows of the topic is taken for granted: first occurrences in order, duplicates at any time.
 *
 * A member reads from the committed offset on. The second one takes the partition over whenever it likes; the first does not notice
 * and goes on, but the group takes no offset of it any more. A transaction ends by COMMIT, whose answer may get lost, by an error
 * of the handler, or with its process. A row that a transaction has inserted or locked lets others wait for its end.
 *
 * The transaction of a parked event takes the follower that it sees at its start, and may claim it. Only without one does it lock the key.
 *
 * With STRICT, handlers run at repeatable read or serializable, and see only the snapshot of their first statement. Without a follower,
 * their transaction marks a parked event as done, and a second one releases the key at read committed. After a crash between the two, the sweep
 * releases the key. Parking and dead-lettering run at read committed in both cases.
 *
 * Compiled with one of these names, a decision is taken the wrong way, and the search has to find out what that costs:
 *   NO_INBOX      nobody looks whether the event has a row
 *   INBOX_FIRST   the row is committed before the effect
 *   OFFSET_FIRST  the offset moves when an event is taken, not when it has been disposed of
 *   NO_KEY        a parked event does not block its key
 *   NO_KEY_LOCK   the row of a blocked key is looked at, but not locked
 *   BLIND_PARK    an event is parked although it has been disposed of
 *   BLIND_REPLAY  a parked event is handled although it is not parked any more
 *   KEEP_KEY    the key of a parked event stays blocked when that is done
 * and with STRICT:
 *   STALE_RELEASE     the handler's transaction releases the key, and misses followers that came after its snapshot
 *   UNLOCKED_RELEASE  a release continues although it found no row of the key to lock
 *   NO_SWEEP          nobody releases the key after a crash
 */
#define EVENTS 3
#define LENGTH 4
#define BIT(e) (1 << (e))
#define LOW(set) ((set) & -(set))

mtype = { fetched, handling, failed, parking, behind, joining, idle, claimed, running, gone, dying, unlocking,
	marking, finished, releasing, unguarded, deleting };

byte topic[LENGTH];
byte offset;            /* committed */
byte member;            /* whose offsets the group takes */

byte done, dead, parked, blocked;      /* sets of events, as bit n; their rows */
byte inserting;                        /* rows that a transaction has inserted or locked */
byte claim[EVENTS], held;              /* claims of parked rows, by number; those that have not run out */
bool key;                              /* the row of the blocked key */
bool inserting_key;
byte shared;                           /* locks on it FOR SHARE */
bool exclusive;                        /* and FOR UPDATE */

byte effect;                           /* events that took effect */
byte crashes = CRASHES, failures = FAILURES, lost = LOST, expiries = EXPIRIES;

#define ROWS (done | dead | parked | blocked)

/* apply is what a handler does. It comes with the commit of its transaction. */
inline apply(e) {
	assert(!(effect & BIT(e)));
	assert(!(dead & BIT(e)));
	assert(((effect | dead) & (BIT(e) - 1)) == BIT(e) - 1);
	effect = effect | BIT(e)
}

#ifdef NO_KEY_LOCK
#define MAY_SHARE true
#define MAY_LOCK true
#else
#define MAY_SHARE (!exclusive)
#define MAY_LOCK (shared == 0 && !exclusive)
#endif

/* release is release.sql, for a statement that sees these followers. Without the key's row, later events would overtake a follower. */
inline release(followers) {
	if
	:: parked != 0
	:: else ->
		if
		:: followers == 0 -> key = false
		:: else -> parked = LOW(followers); blocked = blocked & ~parked
		fi
	fi
#ifdef STRICT
	; assert(key || !blocked)
#endif
}

#define E topic[at]

proctype consumer() {
	byte at = 0;
	mtype step = fetched;
#ifdef STRICT
	bool saw_row, saw_key;
#endif

	if
	:: atomic { member == 0 -> member = _pid }
	:: else -> skip;
takes_over:	atomic { member = _pid; at = offset }
	fi;
end:
	do
#ifdef STRICT
	:: d_step { step == fetched && at < LENGTH -> saw_row = (ROWS & BIT(E)) != 0; saw_key = key && !saw_row; step = marking }
	:: d_step { step == marking && !(inserting & BIT(E)) ->
		if
		:: saw_row -> step = fetched; at++
		:: saw_key -> step = behind
		:: !saw_row && !saw_key && (ROWS & BIT(E)) -> step = fetched /* a serialization failure, which is repeated */
		:: else -> step = handling; inserting = inserting | BIT(E)
		fi;
		saw_row = false; saw_key = false }
#else
	:: d_step { step == fetched && at < LENGTH && !(inserting & BIT(E)) ->
		if
#ifndef NO_INBOX
		:: ROWS & BIT(E) -> at++
#endif
#ifndef NO_INBOX
		:: else ->
#else
		:: true ->
#endif
			if
			:: key -> step = behind
			:: else -> step = handling;
#ifdef INBOX_FIRST
				done = done | BIT(E)
#else
				inserting = inserting | BIT(E)
#endif
			fi
		fi;
#ifdef OFFSET_FIRST
		if
		:: member == _pid && at < LENGTH && offset < at + 1 -> offset = at + 1
		:: else
		fi
#endif
		}
#endif
	:: atomic { step == handling ->
		if
		:: d_step { true -> apply(E); done = done | BIT(E); inserting = inserting & ~BIT(E); step = fetched; at++ }
		:: d_step { lost > 0 -> lost--; apply(E); done = done | BIT(E); inserting = inserting & ~BIT(E); step = fetched }
		:: d_step { failures > 0 -> failures--; inserting = inserting & ~BIT(E); step = failed }
		fi }

	/* Park it: as the head, or, if its key is blocked by now, behind. */
#ifdef BLIND_PARK
	:: d_step { step == failed && !(inserting & BIT(E)) && !inserting_key ->
		if
#else
	:: d_step { step == failed && !(inserting & BIT(E)) && !inserting_key ->
		if
		:: ROWS & BIT(E) -> step = fetched; at++
#endif
		:: else ->
			if
			:: key -> step = behind
			:: else -> step = parking; inserting = inserting | BIT(E); inserting_key = true
			fi
		fi }
	:: d_step { step == parking -> parked = parked | BIT(E); inserting = inserting & ~BIT(E); inserting_key = false; step = fetched; at++;
#ifdef BLIND_PARK
		done = done & ~BIT(E);
#endif
#ifndef NO_KEY
		key = true
#endif
		}

	/* Put it behind the parked ones of its key. */
	:: d_step { step == behind && !(inserting & BIT(E)) && MAY_SHARE ->
		if
		:: ROWS & BIT(E) -> step = fetched; at++
		:: else ->
			if
			:: !key -> step = fetched
			:: else -> step = joining; shared++; inserting = inserting | BIT(E)
			fi
		fi }
	:: d_step { step == joining -> blocked = blocked | BIT(E); inserting = inserting & ~BIT(E); shared--; step = fetched; at++ }

	:: d_step { step == fetched && member == _pid && offset < at -> offset = at }
	:: d_step { crashes > 0 && step != marking && (step != fetched || at > offset) -> crashes--;
		if
		:: step == handling -> inserting = inserting & ~BIT(E)
		:: step == parking -> inserting = inserting & ~BIT(E); inserting_key = false
		:: step == joining -> inserting = inserting & ~BIT(E); shared--
		:: else
		fi;
		at = offset; step = fetched }
	od
}

#define DUE (parked & ~held)
#define LET_GO held = (claim[e] == number -> held & ~BIT(e) : held)

/* worker runs what is parked again. */
proctype worker() {
	byte e, number;
	mtype step = idle;
	bool ends;      /* as dead */
	byte follower;  /* the bit of the row that take.sql has released */
#ifdef STALE_RELEASE
	byte snapshot;  /* the followers that the handler's transaction sees */
#endif

end:
	do
	:: d_step { step == idle && DUE && !(inserting & LOW(DUE)) ->
		e = (DUE & 1 -> 0 : (DUE & 2 -> 1 : 2));
		claim[e]++; number = claim[e]; held = held | BIT(e); step = claimed }
	:: d_step { step == claimed && !(inserting & BIT(e)) ->
		if
#ifdef BLIND_REPLAY
		:: true -> step = running; inserting = inserting | BIT(e)
#else
		:: (parked & BIT(e)) && claim[e] == number -> step = running;
			follower = LOW(blocked) & ~inserting; inserting = inserting | BIT(e) | follower
		:: else -> step = idle; e = 0; number = 0
#endif
		fi
#ifdef STALE_RELEASE
		; snapshot = blocked
#endif
		}
	:: atomic { step == running && follower ->
		if
		:: d_step { true -> apply(e); done = done | BIT(e); parked = parked & ~BIT(e) | follower; blocked = blocked & ~follower;
			inserting = inserting & ~BIT(e) & ~follower; LET_GO; e = (follower & 2 -> 1 : 2); follower = 0 };
			if
			:: claim[e]++; number = claim[e]; held = held | BIT(e); step = claimed
			:: step = idle; e = 0; number = 0 /* the key's run is over */
			fi
		:: d_step { failures > 0 -> failures--; inserting = inserting & ~BIT(e) & ~follower; LET_GO; step = idle; e = 0; number = 0; follower = 0 }
		:: failures > 0 -> failures--; inserting = inserting & ~follower; follower = 0; ends = true; step = unlocking
		fi }
	:: atomic { step == running && !follower ->
		if
#if defined(STRICT) && !defined(STALE_RELEASE)
		:: d_step { true -> apply(e); done = done | BIT(e); parked = parked & ~BIT(e); inserting = inserting & ~BIT(e); LET_GO;
			step = finished; e = 0; number = 0 }
#else
		:: step = unlocking
#endif
		:: d_step { failures > 0 -> failures--; inserting = inserting & ~BIT(e); LET_GO; step = idle; e = 0; number = 0 }
		:: failures > 0 -> failures--; ends = true; step = unlocking
		fi }

	/* Its key's row first, and only then, in a new statement, the followers. All of it is one transaction. */
	:: d_step { step == unlocking && MAY_LOCK -> exclusive = true; step = gone }
	:: d_step { step == gone ->
		if
		:: ends -> dead = dead | BIT(e)
		:: else -> apply(e); done = done | BIT(e)
		fi;
		parked = parked & ~BIT(e); inserting = inserting & ~BIT(e); LET_GO;
#if defined(STALE_RELEASE)
		snapshot = (ends -> blocked : snapshot);
		release(snapshot);
#elif !defined(KEEP_KEY)
		release(blocked);
#endif
		exclusive = false; ends = false; step = idle; e = 0; number = 0 }

#ifdef STRICT
	/* The release in a transaction of its own. The sweep cannot tell a crash from a slow worker, so either may come too late. */
#ifndef NO_SWEEP
	:: d_step { step == idle && key && !parked -> step = finished }
#endif
	:: d_step { step == finished && MAY_LOCK ->
		if
		:: key -> exclusive = true; step = releasing
#ifdef UNLOCKED_RELEASE
		:: else -> step = unguarded
#else
		:: else -> step = idle
#endif
		fi }
	:: d_step { step == releasing -> release(blocked); exclusive = false; step = idle }
#ifdef UNLOCKED_RELEASE
	/* The statement decides by its snapshot, and only its DELETE waits for a follower's lock. */
	:: d_step { step == unguarded -> step = (key && !parked && !blocked -> deleting : idle) }
	:: d_step { step == deleting && MAY_LOCK -> key = false; assert(!blocked); step = idle }
#endif
#endif

	/* The claim runs out, and its worker does not notice; or the process ends. */
	:: d_step { expiries > 0 && step == claimed && (held & BIT(e)) -> expiries--; LET_GO }
	:: d_step { crashes > 0 && step != idle -> crashes--;
		if
		:: step == running || step == unlocking || step == gone -> inserting = inserting & ~BIT(e) & ~follower; follower = 0
		:: else
		fi;
		if
		:: step == gone || step == releasing -> exclusive = false
		:: else
		fi;
		if
		:: number > 0 -> LET_GO
		:: else
		fi;
		ends = false; step = idle; e = 0; number = 0 }
	od
}

/* Any topic on which the first occurrences are in order. */
init {
	byte n, next;
	atomic {
		do
		:: n < LENGTH && next < EVENTS -> topic[n] = next; next++; n++
		:: n < LENGTH && next > 0 && LENGTH - n > EVENTS - next -> topic[n] = next - 1; n++
		:: n < LENGTH && next > 1 && LENGTH - n > EVENTS - next -> topic[n] = 0; n++
		:: n == LENGTH -> break
		od;
		n = 0; next = 0;
		run worker();
#ifdef TWO_WORKERS
		run worker();
#endif
		run consumer();
#ifdef TWO_MEMBERS
		run consumer()
#endif
	};
	/* Nothing more can happen: each event has taken effect or is dead, and nobody waits. */
	timeout -> atomic {
		assert((done | dead) == BIT(EVENTS) - 1 && !(done & dead));
		assert(effect == done);
		assert(!parked && !blocked && !key);
		assert(offset == LENGTH)
	}
}
