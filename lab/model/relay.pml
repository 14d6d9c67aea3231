/*
 * The relay: two of them, one shard, four events of two keys. Everything that DESIGN.md says of order, frontiers, parking and the
 * fence is here in its smallest form; time is not: a lease may end at any moment, and its owner need not notice.
 *
 * Sets of events are bit masks; bit n is position n. Events 0, 1 and 3 have the key A, event 2 has the key B. 0 and 1 are one
 * transaction, and 3 comes after it, because writers of an aggregate exclude each other; 2 commits when it likes, or, without BOTH_KEYS, is rolled back.
 *
 * The safety sweep is left out. It would find what the reads lose, and the reads have to do without.
 *
 * Compiled with one of these names, a decision is taken the wrong way, and the search has to find out what that costs:
 *   MARK_FIRST      a receipt before the broker has the event
 *   NO_FENCE        settling does not ask for a token
 *   STATE_FENCE     it asks whether the shard has an owner, not which
 *   SNAPSHOT_FENCE  it looks at the token first and writes afterwards, without a lock between
 *   TOKEN_AGAIN     the token is read after the claim has committed, instead of being part of its answer
 *   NO_ORDER        an event that failed for now lets the next one of its key pass
 *   NO_BLOCK        an event that was refused for good lets the next one of its key pass
 *   NO_TAKEOVER     the shards of a relay that died stay with it
 *   NO_LATE         the frontier is a position alone
 *   LATE_LIMIT      more late events than one read may bring: the rest is forgotten
 *   NEW_IN_DRAIN    new events are read while late ones are still missing
 *   STORE_AHEAD     the frontier is stored as far as events were read, not settled
 *   NO_RELEASE      nobody looks for followers when the head has gone
 */
#include "transitions.pml"

#define A 11
#ifdef BOTH_KEYS
#define ALL 15
#else
#define ALL A
#endif
#define LOW(set) ((set) & -(set))
#define KEY(x) (((x) & A) -> A : 4)
#define UPTO(x) (((x) << 1) - 1)
#define SPAN(set) ((set) > 7 -> 15 : ((set) > 3 -> 7 : ((set) > 1 -> 3 : (set))))

/* The database. */
byte committed;                         /* events whose transaction has committed */
byte sent, retrying, blocked, quarantined; /* events with a receipt; with a parked row in this state */
byte version, owner;                    /* of the shard: claim_version, and who made that claim */
byte stored_snapshot, stored_position;  /* the stored frontier; a position is the set of positions up to it */
bool holds[3];                          /* a relay's lease has not ended */

/* The broker. */
byte wire;                              /* events that are on the topic */

/* How often what may still go wrong: ./run says how often it may. */
byte crashes = CRASHES, takeovers = TAKEOVERS, lost = LOST, refusals = REFUSALS, repairs = REPAIRS;

#define ROWS (retrying | blocked | quarantined)
#define AWAY (sent | ROWS)

/* publish puts an event on the topic. Duplicates may come at any time; the first one has its place. */
inline publish(x) {
	assert(committed & (x));
	assert((wire & (x)) || !(wire & KEY(x) & ~UPTO(x)));
	BEFORE; wire = wire | (x); AFTER("publish")
}

/* receipt writes receipts, which end the life of a row. */
inline receipt(x) {
	assert(!((x) & ~wire));
	BEFORE;
	sent = sent | (x); retrying = retrying & ~(x); blocked = blocked & ~(x); quarantined = quarantined & ~(x);
	AFTER("receipt")
}

/* allowed: what an owner writes is written under the token of the latest claim, and that is its own. */
inline allowed() { assert(owner == _pid && token == version) }

#if defined(NO_FENCE)
#define FENCE true
#elif defined(STATE_FENCE)
#define FENCE (owner != 0)
#elif defined(SNAPSHOT_FENCE)
#define FENCE checked
#else
#define FENCE (version == token)
#endif

inline forget() {
	claim = 0; token = 0; snapshot = 0; position = 0; highest = 0; draining = 0; after = 0;
	memory = 0; acked = 0; refused = 0; behind = 0; waits = false; doubt = 0; holds[_pid] = false;
#ifdef SNAPSHOT_FENCE
	checked = false
#endif
}

/* take puts events that were read where they belong: in the queue, or behind what is parked under their key. */
inline take(x) {
	if
	:: waits -> behind = behind | ((x) & A); memory = memory | ((x) & ~A)
	:: else -> memory = memory | (x)
	fi
}

#ifdef NO_LATE
#define LATE 0
#else
#define LATE (committed & ~snapshot & position & ~AWAY)
#endif
#define PAGE (draining & ~snapshot & position & ~after & ~AWAY)
#define NEW (committed & ~position & ~(AWAY & highest))
#define MANY(set) ((set) & ((set) - 1))

/* A read that sees a takeover brings nothing: what the new owner has parked would be missing from it. */
#ifdef UNFENCED_READ
#define OWN true
#else
#define OWN (version == token)
#endif

/* Everything handed out has a receipt or a row. */
#ifdef STORE_AHEAD
#define SETTLED true
#else
#define SETTLED (!((memory | acked | refused) & ~ROWS) && behind == 0)
#endif

proctype relay() {
	byte claim, token;                 /* the claim it made; the right it knows to have */
	byte snapshot, position, highest;  /* its frontier; up to here events may be settled already */
	byte draining, after;              /* the snapshot under which late events are read in pages, and how far */
	byte memory, acked;                /* to be sent; acknowledged, without receipt */
	byte refused, behind;              /* to be parked, as the head of their key or behind it */
	bool waits;                        /* A is blocked */
	byte doubt;                        /* of these, whether their rows were written is not known */
#ifdef SNAPSHOT_FENCE
	bool checked;
#endif

end:
	do
	/* Claim. The claim_id is made before; the answer brings the token, or a look for the claim_id does. */
	:: atomic { claim == 0 && owner == 0 && _pid == 1 -> goto claims } /* which of the two is first makes no difference */
#ifndef NO_TAKEOVER
	:: atomic { claim == 0 && owner != 0 && !holds[owner] -> goto claims }
	:: atomic { claim == 0 && owner != 0 && holds[owner] && takeovers > 0 -> takeovers--; goto claims }
#endif
	:: atomic { claim != 0 && token == 0 ->
		if
#ifdef TOKEN_AGAIN
		:: true -> token = version
#else
		:: true -> token = claim
		:: lost > 0 -> lost--;
			if
			:: version == claim -> token = claim
			:: else -> d_step { forget() }
			fi
#endif
		fi;
		d_step {
			if
			:: token != 0 -> highest = SPAN(committed); waits = ((A & ROWS) != 0)
			:: else
			fi
		}}

	/* Read. */
	:: d_step { token != 0 && OWN && draining == 0 && !MANY(LATE) && (LATE | NEW) ->
		take(LATE | LOW(NEW));
		if
		:: NEW != 0 -> position = UPTO(LOW(NEW))
		:: else
		fi;
		snapshot = committed }
	:: d_step { token != 0 && OWN && draining == 0 && MANY(LATE) ->
#ifdef LATE_LIMIT
		take(LOW(LATE)); snapshot = committed
#else
		draining = committed; after = UPTO(LOW(LATE)); take(LOW(LATE))
#endif
		}
	:: d_step { token != 0 && OWN && draining != 0 ->
		take(LOW(PAGE)); after = UPTO(LOW(PAGE));
		if
		:: PAGE == 0 -> snapshot = draining; draining = 0; after = 0
		:: else
		fi }
#ifdef NEW_IN_DRAIN
	:: d_step { token != 0 && OWN && draining != 0 && NEW -> take(LOW(NEW)); position = UPTO(LOW(NEW)) }
#endif

	/* Send the first event of a key. */
	:: atomic { memory & A ->
		if
#ifdef MARK_FIRST
		:: d_step { FENCE -> allowed(); receipt(LOW(memory & A)) }
#endif
		:: d_step { publish(LOW(memory & A)); acked = acked | LOW(memory & A); memory = memory & ~LOW(memory & A) }
		:: d_step { lost > 0 -> lost--; publish(LOW(memory & A)) }
		:: d_step { refusals > 0 -> refusals--;
			refused = refused | LOW(memory & A);
#ifdef NO_BLOCK
			memory = memory & ~LOW(memory & A)
#else
			behind = behind | (memory & A & ~ROWS & ~refused);
			memory = memory & ~A; waits = true
#endif
			}
#ifdef NO_ORDER
		:: d_step { MANY(memory & A) -> publish(LOW(MANY(memory & A))) }
#endif
		fi }
	:: atomic { memory & ~A ->
		if
		:: d_step { publish(4); acked = acked | 4; memory = memory & ~4 }
		:: d_step { refusals > 0 -> refusals--; refused = refused | 4; memory = memory & ~4 }
		fi }

	/* Write receipts. */
	:: atomic { acked != 0 && FENCE ->
		d_step { allowed(); receipt(acked) };
		if
		:: acked = 0
		:: lost > 0 -> lost--
		fi }

	/* Write parked rows. The second refusal is the last. What may have been written before conflicts. */
	:: atomic { (refused | behind) && FENCE ->
		d_step {
			allowed();
			assert(!((refused | behind) & ~doubt & sent));
			BEFORE;
			quarantined = quarantined | (refused & ~doubt & retrying);
			retrying = (retrying & ~quarantined) | (refused & ~doubt & ~quarantined);
			blocked = (blocked & ~(refused & ~doubt)) | (behind & ~doubt);
			AFTER("park")
		};
		if
		:: d_step { refused = 0; behind = 0; doubt = 0 }
		:: d_step { lost > 0 -> lost--; doubt = refused | behind }
		fi }

	/* What is due is tried again; when it has gone, its followers go on, one at a time. */
	:: d_step { token != 0 && !(refused | behind) && (retrying & ~(memory | acked)) ->
		memory = memory | LOW(retrying & ~(memory | acked)) }
#ifndef NO_RELEASE
	:: d_step { token != 0 && waits && !(refused | behind) && !(A & (retrying | quarantined)) ->
		memory = memory | LOW(A & blocked & ~(memory | acked));
		waits = ((A & blocked & ~(memory | acked)) != 0) }
#endif

	/* Store the frontier. */
	:: d_step { token != 0 && draining == 0 && SETTLED && (stored_snapshot != snapshot || stored_position != position) && FENCE -> allowed(); stored_snapshot = snapshot; stored_position = position }

	/* Notice that the shard is another's: by a renewal, or by a write that came to nothing. */
	:: d_step { token != 0 && token != version -> forget() }
#ifdef SNAPSHOT_FENCE
	:: d_step { token != 0 && token == version && !checked -> checked = true }
#endif
	:: d_step { claim != 0 && crashes > 0 -> crashes--; forget() }
	od;

claims:
	atomic { owner = _pid; version++; claim = version; snapshot = stored_snapshot; position = stored_position; holds[_pid] = true };
	goto end
}

/* Transactions, and a person who has quarantined events tried again. */
proctype world() {
end:
	do
	:: d_step { (committed & 3) == 0 -> BEFORE; committed = committed | 3; AFTER("commit") }
#ifdef BOTH_KEYS
	:: d_step { (committed & 4) == 0 -> BEFORE; committed = committed | 4; AFTER("commit") }
#endif
	:: d_step { (committed & 3) && (committed & 8) == 0 -> BEFORE; committed = committed | 8; AFTER("commit") }
	:: d_step { quarantined != 0 && repairs > 0 -> repairs--; BEFORE; retrying = retrying | LOW(quarantined); quarantined = quarantined & ~LOW(quarantined); AFTER("retry") }
	od
}

init {
	atomic { run relay(); run relay(); run world() };
	/* Nothing more can happen: each event is on the topic and has a receipt, or waits in a row for a person. */
	timeout -> atomic {
		assert(committed == ALL);
		assert((sent | quarantined | blocked) == ALL && !(sent & ~wire));
		assert(!retrying);
		assert(!(blocked & ~A) && (!blocked || (quarantined & A & UPTO(LOW(blocked)))))
	}
}
