#include <string.h>

#include "answers.h"
#include "options.h"

/* More names than the library takes. */
#define NAMES_MAX 80

/* The mode of a read/write lock that a kind names; 0 for any other kind. */
static int32_t mode_of(const char *kind) {
    for (int32_t mode = QUORLOCK_MODE_READ; mode <= QUORLOCK_MODE_WRITE; mode++) {
        if (strcmp(kind, quorlock_mode_name(mode)) == 0) {
            return mode;
        }
    }
    return QUORLOCK_MODE_NONE;
}

/* Takes the lock that the request describes, waiting for it or not. */
static quorlock_status take(call_of *call, bool wait, quorlock_guard **guard) {
    quorlock_acquire_options options = acquire_options(json_member(call->fields, "options"), &call->wrong);
    quorlock_client *client = client_of(call);
    const char *kind = string_of(call->fields, "kind", &call->wrong);
    const char *name = string_of(call->fields, "resource", &call->wrong), *names[NAMES_MAX];
    size_t name_count = strings_of(call->fields, "resources", names, NAMES_MAX, &call->wrong);
    uint64_t permits = number_of(call->fields, "permits", &call->wrong);
    *guard = NULL;
    if (call->wrong) {
        return CANNOT_SAY;
    }
    options.canceller = call->canceller;
    if (kind == NULL || strcmp(kind, "mutex") == 0) {
        return (wait ? quorlock_mutex_acquire : quorlock_mutex_try_acquire)(client, name, &options, guard);
    }
    if (strcmp(kind, "semaphore") == 0) {
        return (wait ? quorlock_semaphore_acquire : quorlock_semaphore_try_acquire)(client, name, permits,
                                                                                    &options, guard);
    }
    if (strcmp(kind, "multi") == 0) {
        return (wait ? quorlock_multi_acquire : quorlock_multi_try_acquire)(client, names, name_count, &options,
                                                                            guard);
    }
    return (wait ? quorlock_rwlock_acquire : quorlock_rwlock_try_acquire)(client, name, mode_of(kind), &options,
                                                                          guard);
}

static const char *guard_name(call_of *call) {
    return string_of(call->fields, "guard", &call->wrong);
}

quorlock_status acquire(call_of *call) {
    quorlock_guard *guard;
    quorlock_status status = take(call, true, &guard);
    return status == QUORLOCK_OK ? keep_guard(call, guard_name(call), guard) : status;
}

quorlock_status try_acquire(call_of *call) {
    quorlock_guard *guard;
    quorlock_status status = take(call, false, &guard);
    if (status == QUORLOCK_CONTENDED) {
        put(call->out, "null");
        return QUORLOCK_OK;
    }
    return status == QUORLOCK_OK ? keep_guard(call, guard_name(call), guard) : status;
}

quorlock_status adopt(call_of *call) {
    quorlock_acquire_options options = acquire_options(json_member(call->fields, "options"), &call->wrong);
    const char *text = string_of(call->fields, "ticket", &call->wrong);
    quorlock_ticket *ticket;
    quorlock_guard *guard;
    if (call->wrong) {
        return CANNOT_SAY;
    }
    options.canceller = call->canceller;
    quorlock_status status = quorlock_ticket_decode(text, &ticket);
    if (status == QUORLOCK_OK) {
        status = quorlock_client_adopt(client_of(call), ticket, &options, &guard);
        quorlock_ticket_free(ticket);
    }
    return status == QUORLOCK_OK ? keep_guard(call, guard_name(call), guard) : status;
}

quorlock_status reenter(call_of *call) {
    quorlock_guard *guard;
    const char *name = string_of(call->fields, "as", &call->wrong);
    quorlock_status status = quorlock_guard_reenter(guard_of(call), &guard);
    return status == QUORLOCK_OK ? keep_guard(call, name, guard) : status;
}

quorlock_status upgrade(call_of *call) {
    quorlock_acquire_options options = acquire_options(json_member(call->fields, "options"), &call->wrong);
    quorlock_guard *guard = guard_of(call);
    if (call->wrong) {
        return CANNOT_SAY;
    }
    options.canceller = call->canceller;
    quorlock_status status = quorlock_guard_upgrade(guard, &options);
    return status == QUORLOCK_OK ? put_guard(call->out, guard) : status;
}

quorlock_status downgrade(call_of *call) {
    quorlock_guard *guard = guard_of(call);
    quorlock_status status = quorlock_guard_downgrade(guard);
    return status == QUORLOCK_OK ? put_guard(call->out, guard) : status;
}

quorlock_status begin_once(call_of *call) {
    quorlock_acquire_options options = acquire_options(json_member(call->fields, "options"), &call->wrong);
    const char *name = string_of(call->fields, "resource", &call->wrong);
    uint64_t retention_ms = number_of(call->fields, "retention_ms", &call->wrong);
    quorlock_guard *guard;
    if (call->wrong) {
        return CANNOT_SAY;
    }
    options.canceller = call->canceller;
    quorlock_status status = quorlock_once_begin(client_of(call), name, retention_ms, &options, &guard);
    if (status == QUORLOCK_OK && guard == NULL) {
        put(call->out, "null");
        return QUORLOCK_OK;
    }
    return status == QUORLOCK_OK ? keep_guard(call, guard_name(call), guard) : status;
}

typedef quorlock_status once_function(const quorlock_client *, const char *, uint64_t, bool *);

static quorlock_status call_once_function(call_of *call, once_function *function) {
    const char *name = string_of(call->fields, "resource", &call->wrong);
    uint64_t retention_ms = number_of(call->fields, "retention_ms", &call->wrong);
    bool done;
    if (call->wrong) {
        return CANNOT_SAY;
    }
    quorlock_status status = function(client_of(call), name, retention_ms, &done);
    put_bool(call->out, done);
    return status;
}

quorlock_status is_done(call_of *call) {
    return call_once_function(call, quorlock_once_is_done);
}

quorlock_status forget(call_of *call) {
    return call_once_function(call, quorlock_once_forget);
}

quorlock_status begin_firing(call_of *call) {
    quorlock_acquire_options options = acquire_options(json_member(call->fields, "options"), &call->wrong);
    quorlock_schedule_options settings = QUORLOCK_SCHEDULE_OPTIONS_INIT;
    settings.window_ms = number_of(call->fields, "window_ms", &call->wrong);
    settings.takeover = flag_of(call->fields, "takeover", &call->wrong);
    const char *name = string_of(call->fields, "resource", &call->wrong);
    uint64_t due_ms = number_of(call->fields, "due_ms", &call->wrong);
    quorlock_schedule *schedule;
    quorlock_guard *guard = NULL;
    if (call->wrong) {
        return CANNOT_SAY;
    }
    options.canceller = call->canceller;
    quorlock_status status = quorlock_client_schedule(client_of(call), name, &settings, &schedule);
    if (status == QUORLOCK_OK && due_ms == QUORLOCK_UNSET) {
        status = quorlock_schedule_due(schedule, &due_ms);
    }
    if (status == QUORLOCK_OK) {
        status = quorlock_schedule_begin(schedule, due_ms, &options, &guard);
    }
    quorlock_schedule_free(schedule);
    if (guard == NULL) {
        put(call->out, "null");
        return status;
    }
    put(call->out, "{\"due_ms\":");
    put_number(call->out, due_ms);
    put(call->out, ",\"guard\":");
    status = keep_guard(call, guard_name(call), guard);
    put(call->out, "}");
    return status;
}

quorlock_status begin_limited(call_of *call) {
    quorlock_acquire_options options = acquire_options(json_member(call->fields, "options"), &call->wrong);
    const char *name = string_of(call->fields, "resource", &call->wrong);
    uint64_t limit = number_of(call->fields, "permits", &call->wrong);
    quorlock_guard *guard;
    if (call->wrong) {
        return CANNOT_SAY;
    }
    options.canceller = call->canceller;
    quorlock_status status = quorlock_semaphore_acquire(client_of(call), name, limit, &options, &guard);
    return status == QUORLOCK_OK ? keep_guard(call, guard_name(call), guard) : status;
}
