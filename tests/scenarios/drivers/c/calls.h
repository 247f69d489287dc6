/* What a driver can do: each call does it and appends the value of "ok" to `out`. */
#ifndef CALLS_H
#define CALLS_H

#include <quorlock.h>

#include "json.h"

/* A request that C has no words for. No status of the library has this number. */
#define CANNOT_SAY ((quorlock_status)1)
/* No call of this name. */
#define NO_SUCH_CALL ((quorlock_status)2)
/* The library has reported a send that failed as requested. */
#define SEND_FAILED ((quorlock_status)3)
/* The library has reported work that failed as requested. */
#define WORK_FAILED ((quorlock_status)4)

/* One call: the request, what gives it up, where its result goes, and whether C could say all of it. */
typedef struct {
    const json *fields;
    quorlock_canceller *canceller;
    buffer *out;
    bool wrong;
} call_of;

/* Does what the request says. */
quorlock_status call(const json *request, quorlock_canceller *canceller, buffer *out);

/* What the request names; NULL where there is none, which the library refuses. */
quorlock_client *client_of(call_of *call);
quorlock_guard *guard_of(call_of *call);
quorlock_election *election_of(call_of *call);

/* Taking locks of every kind (locks.c). */
quorlock_status acquire(call_of *call);
quorlock_status try_acquire(call_of *call);
quorlock_status adopt(call_of *call);
quorlock_status reenter(call_of *call);
quorlock_status upgrade(call_of *call);
quorlock_status downgrade(call_of *call);
quorlock_status begin_once(call_of *call);
quorlock_status is_done(call_of *call);
quorlock_status forget(call_of *call);
quorlock_status begin_firing(call_of *call);
quorlock_status begin_limited(call_of *call);

/* Rates (rates.c). */
quorlock_status acquire_rate(call_of *call);
quorlock_status pause_rate(call_of *call);

/* Publishing and handling jobs (publishing.c). */
quorlock_status publish(call_of *call);
quorlock_status publish_guard(call_of *call);
quorlock_status handle(call_of *call);

/* Leaders (elections.c). */
quorlock_status elect(call_of *call);
quorlock_status won(call_of *call);
quorlock_status is_leader(call_of *call);
quorlock_status leader(call_of *call);
quorlock_status resign(call_of *call);

/* Listing and breaking locks (listing.c). */
quorlock_status list_locks(call_of *call);
quorlock_status break_lock(call_of *call);

/* What is to be read (reports.c). */
quorlock_status read_ticket(call_of *call);
quorlock_status inspect(call_of *call);
quorlock_status health(call_of *call);
quorlock_status stats(call_of *call);

#endif
