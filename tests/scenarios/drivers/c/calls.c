#include "calls.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#include "answers.h"
#include "named.h"
#include "options.h"

/* More nodes than the library takes. */
#define NODES_MAX 64

quorlock_client *client_of(call_of *call) {
    return named_get(&clients, string_of(call->fields, "client", &call->wrong));
}

quorlock_guard *guard_of(call_of *call) {
    return named_get(&guards, string_of(call->fields, "guard", &call->wrong));
}

quorlock_election *election_of(call_of *call) {
    return named_get(&elections, string_of(call->fields, "election", &call->wrong));
}

/* The library logs nothing by itself: its events are what it has to say. */
static void log_event(const quorlock_event *event, void *user_data) {
    (void)user_data;
    fprintf(stderr, "%s %s %s after %.3f ms, %" PRIu32 " rounds\n", event->kind, event->resource,
            event->detail, event->span_ms, event->attempts);
}

static quorlock_status connect_client(call_of *call) {
    const char *urls[NODES_MAX];
    size_t count = strings_of(call->fields, "nodes", urls, NODES_MAX, &call->wrong);
    quorlock_client_options options = client_options(json_member(call->fields, "options"), &call->wrong);
    const char *name = string_of(call->fields, "client", &call->wrong);
    if (call->wrong) {
        return CANNOT_SAY;
    }
    options.on_event = log_event;
    quorlock_client *client;
    quorlock_status status = quorlock_client_connect(urls, count, &options, &client);
    if (status == QUORLOCK_OK) {
        quorlock_client_free(named_set(&clients, name, client));
        put(call->out, "null");
    }
    return status;
}

static quorlock_status cancel(call_of *call) {
    put(call->out, "null");
    return call_cancel(number_of(call->fields, "call", &call->wrong));
}

static quorlock_status is_held(call_of *call) {
    put_bool(call->out, quorlock_guard_is_held(guard_of(call)));
    return QUORLOCK_OK;
}

static quorlock_status remaining(call_of *call) {
    uint64_t remaining_ms;
    quorlock_status status = quorlock_guard_remaining(guard_of(call), &remaining_ms);
    put_number(call->out, remaining_ms);
    return status;
}

static quorlock_status check(call_of *call) {
    put(call->out, "null");
    return quorlock_guard_check(guard_of(call));
}

static quorlock_status loss(call_of *call) {
    quorlock_loss loss;
    quorlock_status status = quorlock_guard_loss(guard_of(call), &loss);
    put_loss(call->out, loss);
    return status;
}

static quorlock_status wait_lost(call_of *call) {
    quorlock_loss loss;
    uint64_t within_ms = number_of(call->fields, "within_ms", &call->wrong);
    quorlock_status status = quorlock_guard_wait_lost(guard_of(call), within_ms, &loss);
    put_loss(call->out, loss);
    /* Released or handed over while this waited: it was not lost. */
    return status == QUORLOCK_NOT_HELD ? QUORLOCK_OK : status;
}

static quorlock_status extend(call_of *call) {
    put(call->out, "null");
    return quorlock_guard_extend(guard_of(call));
}

static quorlock_status outcome_of(const void *guard, size_t index, quorlock_outcome *outcome_out) {
    return quorlock_guard_release_outcome(guard, index, outcome_out);
}

static quorlock_status release(call_of *call) {
    quorlock_release_result result;
    quorlock_guard *guard = guard_of(call);
    quorlock_status status = quorlock_guard_release(guard, &result);
    if (status == QUORLOCK_OK) {
        put_released(call->out, result, guard, outcome_of);
    }
    return status;
}

static quorlock_status complete(call_of *call) {
    put(call->out, "null");
    return quorlock_guard_complete(guard_of(call));
}

static quorlock_status end_work(call_of *call) {
    if (named_set(&waiting_work, string_of(call->fields, "guard", &call->wrong), NULL) == NULL) {
        return complete(call);
    }
    put(call->out, "null");
    return QUORLOCK_OK;
}

static quorlock_status abandon(call_of *call) {
    quorlock_guard *guard = guard_of(call);
    put(call->out, "null");
    return guard == NULL ? QUORLOCK_OK : quorlock_guard_abandon(guard);
}

static quorlock_status drop(call_of *call) {
    put(call->out, "null");
    const char *name = string_of(call->fields, "guard", &call->wrong);
    return name == NULL ? CANNOT_SAY : quorlock_guard_free(named_set(&guards, name, NULL));
}

static quorlock_status detach(call_of *call) {
    quorlock_ticket *ticket;
    const char *text;
    uint64_t ttl_ms = number_of(call->fields, "ttl_ms", &call->wrong);
    if (call->wrong) {
        return CANNOT_SAY;
    }
    quorlock_status status = quorlock_guard_detach(guard_of(call), ttl_ms, &ticket);
    if (status == QUORLOCK_OK) {
        status = quorlock_ticket_encode(ticket, &text);
        put(call->out, "{\"ticket\":");
        put_string(call->out, text);
        put(call->out, "}");
        quorlock_ticket_free(ticket);
    }
    return status;
}

static quorlock_status close_client(call_of *call) {
    bool finished;
    uint64_t limit_ms = number_of(call->fields, "limit_ms", &call->wrong);
    quorlock_status status = quorlock_client_close(client_of(call), limit_ms, &finished);
    put_bool(call->out, finished);
    return status;
}

static quorlock_status hello(call_of *call) {
    put(call->out, "{\"language\":\"c\",\"variant\":\"blocking\",\"version\":");
    put_string(call->out, quorlock_version());
    put(call->out, "}");
    return QUORLOCK_OK;
}

static quorlock_status block(call_of *call) {
    uint64_t ms = number_of(call->fields, "ms", &call->wrong);
    if (call->wrong || ms == QUORLOCK_UNSET) {
        return CANNOT_SAY;
    }
    struct timespec span = { (time_t)(ms / 1000), (long)(ms % 1000) * 1000000 };
    nanosleep(&span, NULL);
    put(call->out, "null");
    return QUORLOCK_OK;
}

static quorlock_status leave(call_of *call) {
    exit((int)number_of(call->fields, "code", &call->wrong));
}

quorlock_status call(const json *request, quorlock_canceller *canceller, buffer *out) {
    static const struct {
        const char *name;
        quorlock_status (*run)(call_of *);
    } calls[] = {
        { "hello", hello },             { "connect", connect_client },  { "acquire", acquire },
        { "try_acquire", try_acquire }, { "adopt", adopt },             { "cancel", cancel },
        { "is_held", is_held },         { "remaining", remaining },     { "check", check },
        { "loss", loss },               { "wait_lost", wait_lost },     { "extend", extend },
        { "release", release },         { "drop", drop },               { "detach", detach },
        { "ticket", read_ticket },      { "inspect", inspect },         { "health", health },
        { "stats", stats },             { "reenter", reenter },         { "upgrade", upgrade },
        { "downgrade", downgrade },     { "begin_once", begin_once },   { "is_done", is_done },
        { "complete", complete },       { "abandon", abandon },         { "elect", elect },
        { "won", won },                 { "is_leader", is_leader },     { "leader", leader },
        { "resign", resign },           { "close", close_client },      { "block", block },
        { "exit", leave },              { "begin_firing", begin_firing },
        { "end_work", end_work },       { "begin_limited", begin_limited },
        { "locks", list_locks },        { "break_lock", break_lock },   { "forget", forget },
        { "publish", publish },         { "publish_guard", publish_guard },
        { "handle", handle },           { "acquire_rate", acquire_rate },
        { "pause_rate", pause_rate },
    };
    call_of now = { request, canceller, out, false };
    const char *name = string_of(request, "do", &now.wrong);
    for (size_t i = 0; name != NULL && i < sizeof calls / sizeof calls[0]; i++) {
        if (strcmp(name, calls[i].name) == 0) {
            return calls[i].run(&now);
        }
    }
    return NO_SUCH_CALL;
}
