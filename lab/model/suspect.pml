/*
 * Relays that send one event alone, because the relays before them died. The event is either deadly or healthy. Deploys stop and
 * kill relays at any time, and the broker comes and goes.
 *
 * A healthy event is quarantined only if two relays in a row were killed just after they had handed it to a broker that answered.
 * A deadly event is quarantined after two failures in a row.
 *
 * Wrong decisions: NEVER_CLEARED, STOP_COUNTS, OUTAGE_COUNTS, RECORD_LATE.
 */
byte tries;   /* outbox_shard.suspect_tries */
byte unlucky; /* kills in a row that nobody can tell from a crash */
byte failures;  /* crashes in a row */
bool deadly, answers;

inline clear() { tries = 0; failures = 0 }

active proctype relay() {
	if :: deadly = true :: skip fi;
start:
	if
	:: tries >= 2 -> assert(deadly || unlucky >= 2); goto over
	:: else -> assert(failures < 2)
	fi;
	if :: answers = true :: answers = false fi;
#ifndef OUTAGE_COUNTS
	if :: !answers -> goto start :: else fi;
#endif
#ifndef RECORD_LATE
	tries++;
#endif
	if
	:: deadly -> failures++
	:: unlucky < 2 -> unlucky = unlucky + answers /* SIGKILL within two seconds */
	:: unlucky = 0; /* SIGTERM */
#ifndef STOP_COUNTS
		clear()
#endif
	:: !deadly -> unlucky = 0; /* two seconds pass, or the batch fails; SIGKILL comes later */
#ifndef NEVER_CLEARED
		clear()
#endif
	:: !deadly && answers -> goto over /* acknowledged */
	fi;
	goto start;
over:
	skip
}
