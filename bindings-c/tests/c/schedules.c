/* Schedules, with blocking calls and with a completion queue. Runs on any nodes. */
#include "harness.h"

#define HOUR_MS (UINT64_C(60) * 60 * 1000)

static uint64_t unix_ms(void) {
    return (uint64_t)time(NULL) * 1000;
}

static void a_firing_runs_once_and_runs_do_not_overlap(void) {
    quorlock_client *client = connect_with(NULL);
    quorlock_acquire_options no_wait = QUORLOCK_ACQUIRE_OPTIONS_INIT;
    quorlock_schedule *schedule;
    quorlock_guard *guard, *none;
    uint64_t due_ms = unix_ms();
    bool done = true;
    no_wait.wait_ms = 0;
    OK(quorlock_client_schedule(client, "c:timed", NULL, &schedule));
    OK(quorlock_schedule_begin(schedule, due_ms, NULL, &guard));
    CHECK(quorlock_guard_is_held(guard));
    EXPECT(QUORLOCK_CONTENDED, quorlock_schedule_begin(schedule, due_ms + 1, &no_wait, &none));

    OK(quorlock_guard_abandon(guard));
    OK(quorlock_guard_free(guard));
    OK(quorlock_schedule_is_done(schedule, due_ms, &done));
    CHECK(!done);
    OK(quorlock_schedule_begin(schedule, due_ms, NULL, &guard));
    OK(quorlock_guard_complete(guard));
    OK(quorlock_guard_free(guard));

    OK(quorlock_schedule_begin(schedule, due_ms, NULL, &none));
    CHECK(none == NULL);
    OK(quorlock_schedule_is_done(schedule, due_ms, &done));
    CHECK(done);
    OK(quorlock_schedule_is_done(schedule, due_ms + 1, &done));
    CHECK(!done);
    OK(quorlock_schedule_free(schedule));
    OK(quorlock_client_free(client));
}

static void without_takeover_an_abandoned_firing_does_not_run_again(void) {
    quorlock_client *client = connect_with(NULL);
    quorlock_schedule_options options;
    quorlock_schedule *schedule;
    quorlock_guard *guard;
    uint64_t due_ms, before_ms = unix_ms();
    OK(quorlock_schedule_options_init(&options, sizeof options));
    options.takeover = 0;
    options.window_ms = HOUR_MS;
    OK(quorlock_client_schedule(client, "c:no-takeover", &options, &schedule));
    OK(quorlock_schedule_due(schedule, &due_ms));
    CHECK(due_ms % HOUR_MS == 0 && due_ms + HOUR_MS > before_ms);
    OK(quorlock_schedule_begin(schedule, due_ms, NULL, &guard));
    OK(quorlock_guard_abandon(guard));
    OK(quorlock_guard_free(guard));
    OK(quorlock_schedule_begin(schedule, due_ms, NULL, &guard));
    CHECK(guard == NULL);
    OK(quorlock_guard_free(guard));
    OK(quorlock_schedule_free(schedule));
    OK(quorlock_client_free(client));
}

static void a_queue_receives_the_guard_or_null(void) {
    quorlock_client *client = connect_with(NULL);
    quorlock_acquire_options cancellable = QUORLOCK_ACQUIRE_OPTIONS_INIT;
    quorlock_completion first = QUORLOCK_COMPLETION_INIT, next = QUORLOCK_COMPLETION_INIT;
    quorlock_canceller *canceller;
    quorlock_schedule *schedule;
    quorlock_queue *queue;
    uint64_t due_ms = unix_ms();
    OK(quorlock_queue_new(NULL, NULL, &queue));
    OK(quorlock_canceller_new(&canceller));
    cancellable.canceller = canceller;
    OK(quorlock_client_schedule(client, "c:queued", NULL, &schedule));
    OK(quorlock_schedule_begin_async(schedule, due_ms, NULL, queue, NULL));
    OK(quorlock_queue_next(queue, 30000, &first));
    CHECK(quorlock_guard_is_held(first.guard));

    OK(quorlock_schedule_begin_async(schedule, due_ms, NULL, queue, "waiter"));
    OK(quorlock_schedule_begin_async(schedule, due_ms, &cancellable, queue, "cancelled"));
    OK(quorlock_canceller_cancel(canceller));
    OK(quorlock_queue_next(queue, 30000, &next));
    CHECK(same(next.user_data, "cancelled") && next.status == QUORLOCK_CANCELLED);

    OK(quorlock_guard_complete(first.guard));
    OK(quorlock_queue_next(queue, 30000, &next));
    CHECK(same(next.user_data, "waiter") && next.status == QUORLOCK_OK && next.guard == NULL);
    OK(quorlock_schedule_is_done_async(schedule, due_ms, queue, NULL));
    OK(quorlock_queue_next(queue, 30000, &next));
    CHECK(next.done);
    OK(quorlock_guard_free(first.guard));
    OK(quorlock_canceller_free(canceller));
    OK(quorlock_queue_free(queue));
    OK(quorlock_schedule_free(schedule));
    OK(quorlock_client_free(client));
}

static void a_timer_that_is_faster_than_the_window_gets_one_warning(void) {
    quorlock_client *client = connect_with(NULL);
    quorlock_schedule_options options = QUORLOCK_SCHEDULE_OPTIONS_INIT;
    quorlock_schedule *schedule;
    const char *warning;
    uint64_t due_ms;
    options.window_ms = 60000;
    OK(quorlock_client_schedule(client, "c:fast", &options, &schedule));
    OK(quorlock_schedule_warning(schedule, &warning));
    CHECK(warning == NULL);
    for (int tick = 0; tick < 100 && warning == NULL; tick++) {
        OK(quorlock_schedule_due(schedule, &due_ms));
        OK(quorlock_schedule_warning(schedule, &warning));
        sleep_ms(50);
    }
    CHECK(warning != NULL && strstr(warning, "window") != NULL);
    OK(quorlock_schedule_due(schedule, &due_ms));
    OK(quorlock_schedule_warning(schedule, &warning));
    CHECK(warning == NULL);
    OK(quorlock_schedule_free(schedule));
    OK(quorlock_client_free(client));
}

static void invalid_options_and_times_are_rejected(void) {
    quorlock_client *client = connect_with(NULL);
    quorlock_schedule_options options = QUORLOCK_SCHEDULE_OPTIONS_INIT;
    quorlock_schedule_options zeroed = { .size = sizeof zeroed, .window_ms = HOUR_MS };
    quorlock_schedule *schedule;
    quorlock_guard *guard;
    EXPECT(QUORLOCK_INVALID_ARGUMENT, quorlock_client_schedule(client, "c:invalid", &zeroed, &schedule));
    CHECK(strstr(last_error().message, "QUORLOCK_SCHEDULE_OPTIONS_INIT") != NULL);
    options.window_ms = 0;
    EXPECT(QUORLOCK_INVALID_ARGUMENT, quorlock_client_schedule(client, "c:invalid", &options, &schedule));
    CHECK(same(last_error().field, "schedule.window_ms"));
    options.window_ms = QUORLOCK_UNSET;
    options.takeover = 2;
    EXPECT(QUORLOCK_INVALID_ARGUMENT, quorlock_client_schedule(client, "c:invalid", &options, &schedule));
    options.takeover = 1;
    options.retention_ms = HOUR_MS;
    OK(quorlock_client_schedule(client, "c:invalid", &options, &schedule));
    EXPECT(QUORLOCK_INVALID_ARGUMENT, quorlock_schedule_begin(schedule, unix_ms() - 2 * HOUR_MS, NULL, &guard));
    EXPECT(QUORLOCK_INVALID_ARGUMENT, quorlock_schedule_begin(schedule, 0, NULL, &guard));
    OK(quorlock_schedule_free(schedule));
    OK(quorlock_client_free(client));
}

static void every_call_without_a_due_time_requires_a_window(void) {
    quorlock_client *client = connect_with(NULL);
    quorlock_schedule *schedule;
    quorlock_guard *guard;
    uint64_t due_ms;
    bool done;
    OK(quorlock_client_schedule(client, "c:no-window", NULL, &schedule));
    EXPECT(QUORLOCK_INVALID_ARGUMENT, quorlock_schedule_begin(schedule, QUORLOCK_UNSET, NULL, &guard));
    CHECK(guard == NULL && same(last_error().field, "schedule.window_ms"));
    EXPECT(QUORLOCK_INVALID_ARGUMENT, quorlock_schedule_due(schedule, &due_ms));
    EXPECT(QUORLOCK_INVALID_ARGUMENT, quorlock_schedule_is_done(schedule, QUORLOCK_UNSET, &done));
    OK(quorlock_schedule_free(schedule));
    OK(quorlock_client_free(client));
}

static void a_release_does_not_record_a_firing(void) {
    quorlock_client *client = connect_with(NULL);
    quorlock_schedule *schedule;
    quorlock_guard *guard;
    uint64_t due_ms = unix_ms();
    OK(quorlock_client_schedule(client, "c:released", NULL, &schedule));
    OK(quorlock_schedule_begin(schedule, due_ms, NULL, &guard));
    EXPECT(QUORLOCK_INVALID_ARGUMENT, quorlock_guard_release(guard, NULL));
    CHECK(same(last_error().field, "release"));
    OK(quorlock_guard_free(guard));
    OK(quorlock_schedule_begin(schedule, due_ms, NULL, &guard));
    OK(quorlock_guard_complete(guard));
    OK(quorlock_guard_release(guard, NULL));
    OK(quorlock_guard_free(guard));
    OK(quorlock_schedule_free(schedule));
    OK(quorlock_client_free(client));
}

/* Returns whether the schedule's last run has this outcome and due time. */
static bool last_run_is(quorlock_schedule *schedule, const char *outcome, uint64_t due_ms) {
    quorlock_run *run;
    quorlock_run_info info = QUORLOCK_RUN_INFO_INIT;
    OK(quorlock_schedule_last_run(schedule, &run));
    OK(quorlock_run_read(run, &info));
    bool matches = same(info.outcome, outcome) && info.due_ms == due_ms;
    OK(quorlock_run_free(run));
    return matches;
}

static void complete(quorlock_guard *guard) {
    OK(quorlock_guard_complete(guard));
    OK(quorlock_guard_free(guard));
}

static void the_last_run_has_its_times_runner_and_outcome(void) {
    quorlock_client *client = connect_with(NULL);
    quorlock_run_info info = QUORLOCK_RUN_INFO_INIT;
    quorlock_schedule *schedule;
    quorlock_guard *guard;
    quorlock_run *run;
    uint64_t before_ms = unix_ms(), due_ms = before_ms - HOUR_MS;
    OK(quorlock_client_schedule(client, "c:last", NULL, &schedule));
    OK(quorlock_schedule_last_run(schedule, &run));
    CHECK(run == NULL);

    OK(quorlock_schedule_begin(schedule, due_ms, NULL, &guard));
    OK(quorlock_schedule_last_run(schedule, &run));
    OK(quorlock_run_read(run, &info));
    CHECK(same(info.outcome, "running") && info.duration_ms == QUORLOCK_UNSET);
    CHECK(info.due_ms == due_ms && info.started_ms >= before_ms && strstr(info.runner, "/c") != NULL);
    OK(quorlock_run_free(run));
    sleep_ms(30);
    OK(quorlock_guard_mark_failed(guard));
    complete(guard);
    OK(quorlock_schedule_last_run(schedule, &run));
    OK(quorlock_run_read(run, &info));
    CHECK(same(info.outcome, "failed") && info.duration_ms >= 20 && info.duration_ms < HOUR_MS);
    OK(quorlock_run_free(run));
    OK(quorlock_schedule_begin(schedule, due_ms, NULL, &guard));
    CHECK(guard == NULL);

    OK(quorlock_schedule_begin(schedule, due_ms + 1, NULL, &guard));
    complete(guard);
    CHECK(last_run_is(schedule, "succeeded", due_ms + 1));
    OK(quorlock_schedule_free(schedule));
    OK(quorlock_client_free(client));
}

static void unfinished_firings_are_returned_oldest_first(void) {
    quorlock_client *client = connect_with(NULL);
    quorlock_completion done = QUORLOCK_COMPLETION_INIT;
    quorlock_schedule *schedule;
    quorlock_guard *guard;
    quorlock_queue *queue;
    uint64_t first_ms = unix_ms(), due_ms;
    OK(quorlock_queue_new(NULL, NULL, &queue));
    OK(quorlock_client_schedule(client, "c:resumed", NULL, &schedule));
    for (uint64_t offset = 0; offset < 2; offset++) {
        OK(quorlock_schedule_begin(schedule, first_ms + offset, NULL, &guard));
        OK(quorlock_guard_abandon(guard));
        OK(quorlock_guard_free(guard));
    }
    CHECK(last_run_is(schedule, "interrupted", first_ms + 1));
    OK(quorlock_schedule_next_unfinished_async(schedule, first_ms, NULL, queue, NULL));
    OK(quorlock_queue_next(queue, 30000, &done));
    CHECK(done.status == QUORLOCK_OK && done.due_ms == first_ms + 1);
    OK(quorlock_schedule_next_unfinished(schedule, first_ms + 1, NULL, &due_ms));
    CHECK(due_ms == 0);
    for (uint64_t offset = 0; offset < 2; offset++) {
        OK(quorlock_schedule_next_unfinished(schedule, 0, NULL, &due_ms));
        CHECK(due_ms == first_ms + offset);
        OK(quorlock_schedule_begin(schedule, due_ms, NULL, &guard));
        complete(guard);
    }
    OK(quorlock_schedule_next_unfinished(schedule, 0, NULL, &due_ms));
    CHECK(due_ms == 0);
    OK(quorlock_queue_free(queue));
    OK(quorlock_schedule_free(schedule));
    OK(quorlock_client_free(client));
}

static void a_manual_run_takes_the_mutex_and_replaces_no_firing(void) {
    quorlock_client *client = connect_with(NULL);
    quorlock_completion done = QUORLOCK_COMPLETION_INIT;
    quorlock_run_info info = QUORLOCK_RUN_INFO_INIT;
    quorlock_schedule_options options = QUORLOCK_SCHEDULE_OPTIONS_INIT;
    quorlock_schedule *schedule;
    quorlock_guard *guard, *none;
    quorlock_queue *queue;
    uint64_t due_ms, before_ms = unix_ms();
    OK(quorlock_queue_new(NULL, NULL, &queue));
    options.window_ms = 60000;
    OK(quorlock_client_schedule(client, "c:manual", &options, &schedule));
    OK(quorlock_schedule_due(schedule, &due_ms));
    OK(quorlock_schedule_begin_now(schedule, NULL, &guard));
    EXPECT(QUORLOCK_CONTENDED, quorlock_mutex_try_acquire(client, "c:manual", NULL, &none));
    OK(quorlock_schedule_begin_now_async(schedule, NULL, queue, NULL));
    complete(guard);
    OK(quorlock_queue_next(queue, 30000, &done));
    OK(quorlock_guard_mark_failed(done.guard));
    complete(done.guard);

    OK(quorlock_schedule_last_run_async(schedule, queue, NULL));
    OK(quorlock_queue_next(queue, 30000, &done));
    OK(quorlock_run_read(done.run, &info));
    CHECK(same(info.outcome, "failed") && info.due_ms >= before_ms);
    OK(quorlock_run_free(done.run));
    OK(quorlock_schedule_begin(schedule, due_ms, NULL, &guard));
    complete(guard);
    OK(quorlock_queue_free(queue));
    OK(quorlock_schedule_free(schedule));
    OK(quorlock_client_free(client));
}

static void overlap_skips_a_firing_or_keeps_the_latest(void) {
    quorlock_client *client = connect_with(NULL);
    quorlock_schedule_options options = QUORLOCK_SCHEDULE_OPTIONS_INIT;
    quorlock_completion done = QUORLOCK_COMPLETION_INIT;
    quorlock_schedule *skip, *latest;
    quorlock_guard *guard, *none;
    quorlock_queue *queue;
    uint64_t due_ms = unix_ms(), waiting_ms = 0;
    OK(quorlock_queue_new(NULL, NULL, &queue));
    options.overlap = QUORLOCK_OVERLAP_SKIP;
    OK(quorlock_client_schedule(client, "c:skip", &options, &skip));
    OK(quorlock_schedule_begin(skip, due_ms, NULL, &guard));
    OK(quorlock_schedule_begin_async(skip, due_ms + 1, NULL, queue, NULL));
    OK(quorlock_queue_next(queue, 30000, &done));
    CHECK(done.status == QUORLOCK_OK && done.guard == NULL);
    complete(guard);

    options.overlap = QUORLOCK_OVERLAP_LATEST;
    OK(quorlock_client_schedule(client, "c:latest", &options, &latest));
    OK(quorlock_schedule_begin(latest, due_ms, NULL, &guard));
    OK(quorlock_schedule_begin_async(latest, due_ms + 2, NULL, queue, NULL));
    for (int poll = 0; poll < 3000 && waiting_ms == 0; poll++) {
        sleep_ms(10);
        OK(quorlock_schedule_next_unfinished(latest, due_ms, NULL, &waiting_ms));
    }
    OK(quorlock_schedule_begin(latest, due_ms + 1, NULL, &none));
    CHECK(none == NULL);
    complete(guard);
    OK(quorlock_queue_next(queue, 30000, &done));
    complete(done.guard);

    options.overlap = 3;
    OK(quorlock_schedule_free(skip));
    EXPECT(QUORLOCK_INVALID_ARGUMENT, quorlock_client_schedule(client, "c:skip", &options, &skip));
    CHECK(same(last_error().field, "schedule.overlap"));
    OK(quorlock_queue_free(queue));
    OK(quorlock_schedule_free(latest));
    OK(quorlock_client_free(client));
}

int main(int argc, char **argv) {
    static const test tests[] = {
        TEST(a_firing_runs_once_and_runs_do_not_overlap),
        TEST(without_takeover_an_abandoned_firing_does_not_run_again),
        TEST(a_queue_receives_the_guard_or_null),
        TEST(a_timer_that_is_faster_than_the_window_gets_one_warning),
        TEST(invalid_options_and_times_are_rejected),
        TEST(every_call_without_a_due_time_requires_a_window),
        TEST(a_release_does_not_record_a_firing),
        TEST(the_last_run_has_its_times_runner_and_outcome),
        TEST(unfinished_firings_are_returned_oldest_first),
        TEST(a_manual_run_takes_the_mutex_and_replaces_no_firing),
        TEST(overlap_skips_a_firing_or_keeps_the_latest),
    };
    return RUN(tests);
}
