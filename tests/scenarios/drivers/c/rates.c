#include "answers.h"
#include "options.h"

quorlock_status acquire_rate(call_of *call) {
    const char *name = string_of(call->fields, "resource", &call->wrong);
    uint64_t limit = number_of(call->fields, "limit", &call->wrong);
    uint64_t per_ms = number_of(call->fields, "per_ms", &call->wrong);
    uint64_t wait_ms = number_of(call->fields, "wait_ms", &call->wrong);
    if (call->wrong) {
        return CANNOT_SAY;
    }
    put(call->out, "null");
    return quorlock_rate_acquire(client_of(call), name, limit, per_ms, wait_ms, call->canceller);
}

quorlock_status pause_rate(call_of *call) {
    const char *name = string_of(call->fields, "resource", &call->wrong);
    uint64_t limit = number_of(call->fields, "limit", &call->wrong);
    uint64_t per_ms = number_of(call->fields, "per_ms", &call->wrong);
    uint64_t duration_ms = number_of(call->fields, "duration_ms", &call->wrong);
    bool confirmed;
    if (call->wrong) {
        return CANNOT_SAY;
    }
    quorlock_status status = quorlock_rate_pause(client_of(call), name, limit, per_ms, duration_ms, NULL, &confirmed);
    put_bool(call->out, confirmed);
    return status;
}
