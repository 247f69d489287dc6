#include <string.h>
#include <time.h>

#include "answers.h"
#include "named.h"
#include "options.h"

static bool send_is(call_of *call, const char *expected) {
    const char *send = string_of(call->fields, "send", &call->wrong);
    return send != NULL && strcmp(send, expected) == 0;
}

/* Behaves as the request's `send` field specifies, and writes the reply. */
static bool send_job(const char *text, void *user_data) {
    call_of *call = user_data;
    if (send_is(call, "adopts")) {
        quorlock_ticket *ticket;
        quorlock_guard *guard;
        quorlock_ticket_decode(text, &ticket);
        quorlock_status status = quorlock_client_adopt(client_of(call), ticket, NULL, &guard);
        quorlock_ticket_free(ticket);
        if (status != QUORLOCK_OK) {
            return false;
        }
        quorlock_guard_free(named_set(&guards, string_of(call->fields, "guard", &call->wrong), guard));
    }
    put(call->out, "{\"ticket\":");
    put_string(call->out, text);
    put(call->out, "}");
    return !send_is(call, "fails");
}

/* Other languages pass the send's own error to the caller. C returns QUORLOCK_CANCELLED instead. */
static quorlock_status outcome(call_of *call, quorlock_status status) {
    return status == QUORLOCK_CANCELLED && send_is(call, "fails") ? SEND_FAILED : status;
}

quorlock_status publish(call_of *call) {
    quorlock_client *client = client_of(call);
    const char *name = string_of(call->fields, "resource", &call->wrong);
    uint64_t retention_ms = number_of(call->fields, "retention_ms", &call->wrong);
    uint64_t ttl_ms = number_of(call->fields, "ticket_ttl_ms", &call->wrong);
    quorlock_acquire_options options = QUORLOCK_ACQUIRE_OPTIONS_INIT;
    options.wait_ms = number_of(call->fields, "wait_ms", &call->wrong);
    bool published;
    if (call->wrong) {
        return CANNOT_SAY;
    }
    quorlock_status status =
        retention_ms == QUORLOCK_UNSET
            ? quorlock_mutex_publish(client, name, ttl_ms, &options, send_job, call, &published)
            : quorlock_once_publish(client, name, retention_ms, ttl_ms, &options, send_job, call, &published);
    if (!published) {
        put(call->out, "null");
    }
    return outcome(call, status);
}

quorlock_status publish_guard(call_of *call) {
    uint64_t ttl_ms = number_of(call->fields, "ticket_ttl_ms", &call->wrong);
    if (call->wrong) {
        return CANNOT_SAY;
    }
    return outcome(call, quorlock_guard_publish(guard_of(call), ttl_ms, send_job, call));
}

/* Lets other requests use `guard`, until `end_work` is requested. */
static void wait_for_end_work(call_of *call, const quorlock_guard *guard) {
    const char *name = string_of(call->fields, "guard", &call->wrong);
    named_set(&waiting_work, name, call);
    quorlock_guard_free(named_set(&guards, name, (quorlock_guard *)guard));
    while (named_get(&waiting_work, name) != NULL) {
        nanosleep(&(struct timespec){ .tv_nsec = 2000000 }, NULL);
    }
    named_set(&guards, name, NULL);
}

/* Runs a fence's statement like an SQLite database that has already recorded every job ID. */
static const char *execute_repeated_job(const char *statement, void *user_data) {
    (void)user_data;
    return strstr(statement, "quorlock_done") != NULL ? "integer overflow" : NULL;
}

/* Behaves as the request's `work` and `done` fields specify, and writes the reply. */
static quorlock_status do_work(const quorlock_guard *guard, void *user_data) {
    call_of *call = user_data;
    const char *work = string_of(call->fields, "work", &call->wrong);
    const char *done = string_of(call->fields, "done", &call->wrong);
    bool is_adopted = false;
    if (work != NULL && strcmp(work, "waits") == 0) {
        wait_for_end_work(call, guard);
    }
    if (done != NULL) {
        put(call->out, "null");
        return quorlock_guard_fence(guard, "sqlite", done, execute_repeated_job, NULL);
    }
    quorlock_guard_is_adopted(guard, &is_adopted);
    put(call->out, "{\"is_adopted\":%s}", is_adopted ? "true" : "false");
    return work != NULL && strcmp(work, "fails") == 0 ? QUORLOCK_CANCELLED : QUORLOCK_OK;
}

quorlock_status handle(call_of *call) {
    quorlock_client *client = client_of(call);
    const char *ticket = string_of(call->fields, "ticket", &call->wrong);
    quorlock_acquire_options options = acquire_options(json_member(call->fields, "options"), &call->wrong);
    bool ran;
    if (call->wrong) {
        return CANNOT_SAY;
    }
    quorlock_status status = quorlock_client_handle(client, ticket, &options, do_work, call, &ran);
    if (!ran) {
        put(call->out, "null");
    }
    return ran && status == QUORLOCK_CANCELLED ? WORK_FAILED : status;
}
