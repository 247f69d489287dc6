#include "answers.h"

#include <inttypes.h>

#include "named.h"

void put_bool(buffer *out, bool value) {
    put(out, value ? "true" : "false");
}

void put_number(buffer *out, uint64_t number) {
    put(out, "%" PRIu64, number);
}

void put_known(buffer *out, int64_t number) {
    if (number < 0) {
        put(out, "null");
    } else {
        put(out, "%" PRId64, number);
    }
}

void put_token(buffer *out, uint64_t token) {
    if (token == 0) {
        put(out, "null");
    } else {
        put_number(out, token);
    }
}

void put_loss(buffer *out, quorlock_loss loss) {
    put_string(out, loss == QUORLOCK_LOSS_NONE ? NULL : quorlock_loss_name((int32_t)loss));
}

void put_comma(buffer *out, size_t index) {
    put(out, index == 0 ? "" : ",");
}

void put_released(buffer *out, quorlock_release_result result, const void *of,
                  quorlock_status (*outcome)(const void *of, size_t index, quorlock_outcome *outcome_out)) {
    quorlock_outcome node = QUORLOCK_OUTCOME_INIT;
    put(out, "{\"result\":");
    put_string(out, quorlock_release_result_name((int32_t)result));
    put(out, ",\"nodes\":[");
    for (size_t i = 0; outcome(of, i, &node) == QUORLOCK_OK; i++) {
        put_comma(out, i);
        put_string(out, node.node);
    }
    put(out, "]}");
}

quorlock_status put_guard(buffer *out, const quorlock_guard *guard) {
    const char *resource, *const *resources;
    const uint32_t *slots;
    size_t resource_count, slot_count;
    uint64_t token, remaining_ms;
    quorlock_mode mode;
    bool adopted;
    quorlock_guard_resource(guard, &resource);
    quorlock_guard_resources(guard, &resources, &resource_count);
    quorlock_guard_slots(guard, &slots, &slot_count);
    quorlock_guard_mode(guard, &mode);
    quorlock_guard_fencing_token(guard, &token);
    quorlock_guard_remaining(guard, &remaining_ms);
    quorlock_status status = quorlock_guard_is_adopted(guard, &adopted);
    if (status != QUORLOCK_OK) {
        return status;
    }
    put(out, "{\"resource\":");
    put_string(out, resource);
    put(out, ",\"resources\":[");
    for (size_t i = 0; i < resource_count; i++) {
        put_comma(out, i);
        put_string(out, resources[i]);
    }
    put(out, "],\"slots\":[");
    for (size_t i = 0; i < slot_count; i++) {
        put_comma(out, i);
        put_number(out, slots[i]);
    }
    put(out, "],\"mode\":");
    put_string(out, mode == QUORLOCK_MODE_NONE ? NULL : quorlock_mode_name((int32_t)mode));
    put(out, ",\"fencing_token\":");
    put_token(out, token);
    put(out, ",\"remaining_ms\":%" PRIu64 ",\"is_adopted\":%s}", remaining_ms, adopted ? "true" : "false");
    return QUORLOCK_OK;
}

quorlock_status keep_guard(call_of *call, const char *name, quorlock_guard *guard) {
    quorlock_guard_free(named_set(&guards, name, guard));
    return put_guard(call->out, guard);
}

void put_last_error(buffer *out) {
    quorlock_error error = QUORLOCK_ERROR_INIT;
    quorlock_outcome outcome = QUORLOCK_OUTCOME_INIT;
    quorlock_last_error(&error);
    put(out, "{\"code\":");
    put_string(out, error.code);
    put(out, ",\"field\":");
    put_string(out, error.field);
    put(out, ",\"resource\":");
    put_string(out, error.resource);
    put(out, ",\"operation\":");
    put_string(out, error.operation);
    put(out, ",\"ticket_state\":");
    put_string(out, error.ticket_state);
    put(out, ",\"attempts\":%" PRIu32 ",\"message\":", error.attempts);
    put_string(out, error.message);
    put(out, ",\"outcomes\":[");
    for (size_t i = 0; i < error.outcome_count; i++) {
        quorlock_last_error_outcome(i, &outcome);
        put_comma(out, i);
        put(out, "{\"node\":");
        put_string(out, outcome.node);
        put(out, ",\"status\":");
        put_string(out, outcome.status);
        put(out, ",\"fault\":");
        put_string(out, outcome.fault);
        put(out, "}");
    }
    put(out, "]}");
}
