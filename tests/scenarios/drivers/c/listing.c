/* Listing and breaking locks. */
#include "answers.h"
#include "options.h"

static void put_holder(buffer *out, const quorlock_listed_holder *holder) {
    put(out, "{\"owner\":");
    put_string(out, holder->owner);
    put(out, ",\"pid\":");
    put_known(out, holder->pid);
    put(out, ",\"label\":");
    put_string(out, holder->label);
    put(out, ",\"state\":");
    put_string(out, holder->state);
    put(out, ",\"mode\":");
    put_string(out, holder->mode == QUORLOCK_MODE_NONE ? NULL : quorlock_mode_name((int32_t)holder->mode));
    put(out, ",\"slot\":");
    put_known(out, holder->slot);
    put(out, ",\"held_for_ms\":");
    put_known(out, holder->held_for_ms);
    put(out, ",\"remaining_ms\":");
    put_known(out, holder->remaining_ms);
    put(out, ",\"reason\":");
    put_string(out, holder->reason);
    put(out, "}");
}

static void put_lock(buffer *out, const quorlock_listing *listing, size_t index) {
    quorlock_listed_lock lock = QUORLOCK_LISTED_LOCK_INIT;
    quorlock_listed_holder holder = QUORLOCK_LISTED_HOLDER_INIT;
    quorlock_listing_lock(listing, index, &lock);
    put(out, "{\"resource\":");
    put_string(out, lock.resource);
    put(out, ",\"kind\":");
    put_string(out, lock.kind);
    put(out, ",\"waiters\":");
    put_number(out, lock.waiters);
    put(out, ",\"holders\":[");
    for (size_t i = 0; i < lock.holder_count; i++) {
        quorlock_listing_holder(listing, index, i, &holder);
        put_comma(out, i);
        put_holder(out, &holder);
    }
    put(out, "]}");
}

quorlock_status list_locks(call_of *call) {
    quorlock_listing *listing;
    quorlock_listing_info info = QUORLOCK_LISTING_INFO_INIT;
    const char *prefix = string_of(call->fields, "prefix", &call->wrong);
    uint64_t held_over_ms = number_of(call->fields, "held_over_ms", &call->wrong);
    if (call->wrong) {
        return CANNOT_SAY;
    }
    quorlock_status status = quorlock_client_locks(client_of(call), prefix, held_over_ms, NULL, &listing);
    if (status != QUORLOCK_OK) {
        return status;
    }
    quorlock_listing_read(listing, &info);
    put(call->out, "[");
    for (size_t i = 0; i < info.lock_count; i++) {
        put_comma(call->out, i);
        put_lock(call->out, listing, i);
    }
    put(call->out, "]");
    return quorlock_listing_free(listing);
}

quorlock_status break_lock(call_of *call) {
    quorlock_break_report *report;
    quorlock_break_options options = QUORLOCK_BREAK_OPTIONS_INIT;
    quorlock_break_info info = QUORLOCK_BREAK_INFO_INIT;
    quorlock_listed_holder holder = QUORLOCK_LISTED_HOLDER_INIT;
    const char *name = string_of(call->fields, "resource", &call->wrong);
    const char *reason = string_of(call->fields, "reason", &call->wrong);
    options.wait_ms = number_of(call->fields, "wait_ms", &call->wrong);
    if (call->wrong) {
        return CANNOT_SAY;
    }
    quorlock_status status = quorlock_client_break_lock(client_of(call), name, reason, &options, &report);
    if (status != QUORLOCK_OK) {
        return status;
    }
    quorlock_break_report_read(report, &info);
    put(call->out, "{\"outcome\":");
    put_string(call->out, info.outcome);
    put(call->out, ",\"holders\":[");
    for (size_t i = 0; i < info.holder_count; i++) {
        quorlock_break_report_holder(report, i, &holder);
        put_comma(call->out, i);
        put_holder(call->out, &holder);
    }
    put(call->out, "]}");
    return quorlock_break_report_free(report);
}
