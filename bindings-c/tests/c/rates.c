/* Rates. The scenarios in tests/scenarios/cases/rate*.toml test them across processes and during outages. */
#include "harness.h"

#define HOUR_MS 3600000
#define PATIENCE_MS 120000

static void expect_invalid(const char *field, quorlock_status status) {
    CHECK(status == QUORLOCK_INVALID_ARGUMENT && same(last_error().field, field));
}

static void a_rate_allows_its_limit_and_holds_no_lock(void) {
    quorlock_client *client = connect_with(NULL);
    quorlock_guard *guard;
    OK(quorlock_rate_acquire(client, "c:rate", 2, HOUR_MS, PATIENCE_MS, NULL));
    OK(quorlock_mutex_try_acquire(client, "c:rate", NULL, &guard));
    OK(quorlock_rate_acquire(client, "c:rate", 2, HOUR_MS, PATIENCE_MS, NULL));
    EXPECT(QUORLOCK_CONTENDED, quorlock_rate_acquire(client, "c:rate", 2, HOUR_MS, 0, NULL));
    CHECK(same(last_error().resource, "c:rate") && same(last_error().operation, "acquire"));
    EXPECT(QUORLOCK_TIMEOUT, quorlock_rate_acquire(client, "c:rate", 2, HOUR_MS, PATIENCE_MS, NULL));
    OK(quorlock_guard_release(guard, NULL));
    OK(quorlock_guard_free(guard));
    OK(quorlock_client_free(client));
}

static void three_starts_of_one_per_period_span_two_periods(void) {
    quorlock_client *client = connect_with(NULL);
    int64_t began = now_ms();
    for (int start = 0; start < 3; start++) {
        OK(quorlock_rate_acquire(client, "c:rate:spaced", 1, 100, PATIENCE_MS, NULL));
    }
    CHECK(now_ms() - began >= 200);
    OK(quorlock_client_free(client));
}

static void an_unset_wait_is_the_clients_wait(void) {
    quorlock_client *client = connect_with(NULL);
    quorlock_client_options options = QUORLOCK_CLIENT_OPTIONS_INIT;
    options.wait_ms = 0;
    quorlock_client *impatient = connect_with(&options);
    OK(quorlock_rate_acquire(impatient, "c:rate:unset", 1, HOUR_MS, PATIENCE_MS, NULL));
    EXPECT(QUORLOCK_CONTENDED, quorlock_rate_acquire(impatient, "c:rate:unset", 1, HOUR_MS, QUORLOCK_UNSET, NULL));
    EXPECT(QUORLOCK_TIMEOUT, quorlock_rate_acquire(client, "c:rate:unset", 1, HOUR_MS, QUORLOCK_UNSET, NULL));
    OK(quorlock_client_free(impatient));
    OK(quorlock_client_free(client));
}

static void a_call_with_a_cancelled_canceller_counts_no_start(void) {
    quorlock_client *client = connect_with(NULL);
    quorlock_canceller *canceller;
    OK(quorlock_canceller_new(&canceller));
    OK(quorlock_canceller_cancel(canceller));
    EXPECT(QUORLOCK_CANCELLED, quorlock_rate_acquire(client, "c:rate:cancel", 1, HOUR_MS, PATIENCE_MS, canceller));
    CHECK(same(last_error().resource, "c:rate:cancel"));
    OK(quorlock_rate_acquire(client, "c:rate:cancel", 1, HOUR_MS, PATIENCE_MS, NULL));
    OK(quorlock_canceller_free(canceller));
    OK(quorlock_client_free(client));
}

static void invalid_numbers_are_neither_truncated_nor_defaults(void) {
    quorlock_client *client = connect_with(NULL);
    expect_invalid("limit", quorlock_rate_acquire(client, "c:rate:invalid", (UINT64_C(1) << 32) + 1, 1000, 0, NULL));
    expect_invalid("limit", quorlock_rate_acquire(client, "c:rate:invalid", QUORLOCK_UNSET, 1000, 0, NULL));
    expect_invalid("per_ms", quorlock_rate_acquire(client, "c:rate:invalid", 1, QUORLOCK_UNSET, 0, NULL));
    expect_invalid("per_ms", quorlock_rate_acquire(client, "c:rate:invalid", 1, 1, 0, NULL));
    CHECK(strstr(quorlock_last_error_message(), "per_ms") != NULL);
    OK(quorlock_client_free(client));
}

static void a_closed_client_allows_no_start(void) {
    quorlock_client *closed = connect_with(NULL);
    OK(quorlock_client_close(closed, PATIENCE_MS, NULL));
    EXPECT(QUORLOCK_CLOSED, quorlock_rate_acquire(closed, "c:rate:closed", 1, HOUR_MS, PATIENCE_MS, NULL));
    OK(quorlock_client_free(closed));
}

static quorlock_status next_status(quorlock_queue *queue) {
    quorlock_completion done = QUORLOCK_COMPLETION_INIT;
    OK(quorlock_queue_next(queue, PATIENCE_MS, &done));
    CHECK(done.guard == NULL && done.user_data == queue);
    return done.status;
}

static void an_async_call_shares_the_rate_and_can_be_cancelled(void) {
    quorlock_client *client = connect_with(NULL);
    quorlock_completion none = QUORLOCK_COMPLETION_INIT;
    quorlock_canceller *canceller;
    quorlock_queue *queue;
    OK(quorlock_canceller_new(&canceller));
    OK(quorlock_queue_new(NULL, NULL, &queue));
    OK(quorlock_rate_acquire_async(client, "c:rate:async", 1, HOUR_MS, PATIENCE_MS, NULL, queue, queue));
    OK(next_status(queue));
    EXPECT(QUORLOCK_CONTENDED, quorlock_rate_acquire(client, "c:rate:async", 1, HOUR_MS, 0, NULL));
    OK(quorlock_rate_acquire_async(client, "c:rate:async", 1, HOUR_MS, 0, NULL, queue, queue));
    EXPECT(QUORLOCK_CONTENDED, next_status(queue));

    OK(quorlock_rate_acquire_async(client, "c:rate:async", 1, HOUR_MS, 2 * HOUR_MS, canceller, queue, queue));
    expect_invalid("name", quorlock_rate_acquire_async(client, "{tenant}", 1, HOUR_MS, 0, NULL, queue, queue));
    EXPECT(QUORLOCK_TIMEOUT, quorlock_queue_next(queue, 50, &none));
    OK(quorlock_canceller_cancel(canceller));
    EXPECT(QUORLOCK_CANCELLED, next_status(queue));
    CHECK(same(last_error().resource, "c:rate:async"));
    OK(quorlock_queue_free(queue));
    OK(quorlock_canceller_free(canceller));
    OK(quorlock_client_free(client));
}

static void a_pause_allows_no_start(void) {
    quorlock_client *client = connect_with(NULL);
    bool confirmed = false;
    expect_invalid("duration_ms", quorlock_rate_pause(client, "c:rate:pause", 9, 1000, 25 * HOUR_MS, NULL, &confirmed));
    expect_invalid("duration_ms", quorlock_rate_pause(client, "c:rate:pause", 9, 1000, QUORLOCK_UNSET, NULL, &confirmed));
    expect_invalid("confirmed_out", quorlock_rate_pause(client, "c:rate:pause", 9, 1000, HOUR_MS, NULL, NULL));
    OK(quorlock_rate_acquire(client, "c:rate:pause", 9, 1000, PATIENCE_MS, NULL));
    OK(quorlock_rate_pause(client, "c:rate:pause", 9, 1000, HOUR_MS, NULL, &confirmed));
    CHECK(confirmed);
    EXPECT(QUORLOCK_TIMEOUT, quorlock_rate_acquire(client, "c:rate:pause", 9, 1000, PATIENCE_MS, NULL));
    OK(quorlock_client_free(client));
}

static void an_async_pause_reports_its_confirmation(void) {
    quorlock_client *client = connect_with(NULL);
    quorlock_completion done = QUORLOCK_COMPLETION_INIT;
    quorlock_queue *queue;
    OK(quorlock_queue_new(NULL, NULL, &queue));
    OK(quorlock_rate_pause_async(client, "c:rate:async-pause", 9, 1000, HOUR_MS, NULL, queue, queue));
    OK(quorlock_queue_next(queue, PATIENCE_MS, &done));
    CHECK(done.status == QUORLOCK_OK && done.done);
    EXPECT(QUORLOCK_TIMEOUT, quorlock_rate_acquire(client, "c:rate:async-pause", 9, 1000, PATIENCE_MS, NULL));
    OK(quorlock_queue_free(queue));
    OK(quorlock_client_free(client));
}

int main(int argc, char **argv) {
    static const test tests[] = {
        TEST(a_rate_allows_its_limit_and_holds_no_lock),
        TEST(three_starts_of_one_per_period_span_two_periods),
        TEST(an_unset_wait_is_the_clients_wait),
        TEST(a_call_with_a_cancelled_canceller_counts_no_start),
        TEST(invalid_numbers_are_neither_truncated_nor_defaults),
        TEST(a_closed_client_allows_no_start),
        TEST(an_async_call_shares_the_rate_and_can_be_cancelled),
        TEST(a_pause_allows_no_start),
        TEST(an_async_pause_reports_its_confirmation),
    };
    return RUN(tests);
}
