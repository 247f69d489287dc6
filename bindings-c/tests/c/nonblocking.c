/* The _async functions and their completion queue. */
#include <arpa/inet.h>
#include <dirent.h>
#include <poll.h>
#include <pthread.h>
#include <stdatomic.h>
#include <sys/socket.h>
#include <unistd.h>

#include "harness.h"

#define CALLS 1000
#define PATIENCE_MS 120000

static quorlock_client *client, *rival;
static quorlock_queue *queue;
static quorlock_canceller *canceller;
static quorlock_acquire_options options;

/* The TTL is longer than any wait, so a lock that becomes free was released and did not expire. */
static void set_up(void) {
    quorlock_client_options slow = QUORLOCK_CLIENT_OPTIONS_INIT;
    slow.ttl_ms = 5 * PATIENCE_MS;
    slow.wait_ms = PATIENCE_MS;
    slow.node_timeout_ms = PATIENCE_MS;
    client = connect_with(&slow);
    rival = connect_with(&slow);
    OK(quorlock_queue_new(NULL, NULL, &queue));
    OK(quorlock_canceller_new(&canceller));
    OK(quorlock_acquire_options_init(&options, sizeof options));
    options.canceller = canceller;
}

static void tear_down(void) {
    OK(quorlock_queue_free(queue));
    OK(quorlock_canceller_free(canceller));
    OK(quorlock_client_close(client, PATIENCE_MS, NULL));
    OK(quorlock_client_close(rival, PATIENCE_MS, NULL));
    OK(quorlock_client_free(client));
    OK(quorlock_client_free(rival));
}

static bool is_readable(int within_ms) {
    struct pollfd watched = { quorlock_queue_fd(queue), POLLIN, 0 };
    return poll(&watched, 1, within_ms) == 1 && watched.revents == POLLIN;
}

static bool is_empty(void) {
    quorlock_completion done = QUORLOCK_COMPLETION_INIT;
    return !is_readable(0) && quorlock_queue_next(queue, 0, &done) == QUORLOCK_TIMEOUT;
}

/* Waits as an event loop does, and returns the next completion. */
static quorlock_completion next(void) {
    quorlock_completion done = QUORLOCK_COMPLETION_INIT;
    if (!is_readable(PATIENCE_MS) || quorlock_queue_next(queue, 0, &done) != QUORLOCK_OK) {
        printf("no completion arrived\n");
        exit(1);
    }
    return done;
}

static quorlock_completion finish_at(quorlock_status started, quorlock_status expected, int line) {
    quorlock_completion done = QUORLOCK_COMPLETION_INIT;
    check(started == QUORLOCK_OK, "the call starts", __FILE__, line);
    if (started == QUORLOCK_OK) {
        done = next();
        check(done.status == expected, quorlock_status_name(done.status), __FILE__, line);
    }
    return done;
}

/* Starts a call, checks the status of its completion and returns the completion. */
#define FINISH(expected, call) finish_at((call), (expected), __LINE__)
#define SUCCEED(call) FINISH(QUORLOCK_OK, call)

static int count_entries(const char *path) {
    int count = 0;
    DIR *directory = opendir(path);
    while (readdir(directory) != NULL) {
        count++;
    }
    closedir(directory);
    return count;
}

/* Checks that another client can acquire the mutex. */
static void check_released(const char *name) {
    quorlock_guard *guard;
    quorlock_acquire_options limited = QUORLOCK_ACQUIRE_OPTIONS_INIT;
    limited.wait_ms = 20000;
    OK(quorlock_mutex_acquire(rival, name, &limited, &guard));
    OK(quorlock_guard_release(guard, NULL));
    OK(quorlock_guard_free(guard));
}

static void a_thousand_calls_wait_in_one_thread(void) {
    static int served[CALLS];
    quorlock_guard *holder, *previous = NULL;
    set_up();
    OK(quorlock_mutex_acquire(rival, "c:async:thousand", NULL, &holder));
    int threads = count_entries("/proc/self/task");
    for (int i = 0; i < CALLS; i++) {
        OK(quorlock_mutex_acquire_async(client, "c:async:thousand", &options, queue, &served[i]));
    }
    OK(quorlock_guard_extend(holder));
    CHECK(is_empty() && count_entries("/proc/self/task") == threads);

    OK(quorlock_guard_release_async(holder, queue, NULL));
    OK(quorlock_guard_free(holder));
    for (int left = 2 * CALLS + 1; left > 0 && checks_failed == 0; left--) {
        quorlock_completion done = next();
        OK(done.status);
        if (done.user_data != NULL) {
            ++*(int *)done.user_data;
            CHECK(quorlock_guard_is_held(done.guard) && !quorlock_guard_is_held(previous));
            OK(quorlock_guard_free(previous));
            OK(quorlock_guard_release_async(done.guard, queue, NULL));
            previous = done.guard;
        }
    }
    OK(quorlock_guard_free(previous));
    for (int i = 0; i < CALLS; i++) {
        CHECK(served[i] == 1);
    }
    CHECK(is_empty() && count_entries("/proc/self/task") == threads);
    tear_down();
}

static void one_canceller_cancels_a_thousand_calls(void) {
    quorlock_guard *holder;
    set_up();
    OK(quorlock_mutex_acquire(rival, "c:async:cancel", NULL, &holder));
    for (int i = 0; i < CALLS; i++) {
        OK(quorlock_mutex_acquire_async(client, "c:async:cancel", &options, queue, NULL));
    }
    OK(quorlock_canceller_cancel(canceller));
    for (int i = 0; i < CALLS; i++) {
        quorlock_completion done = next();
        CHECK(done.status == QUORLOCK_CANCELLED && done.guard == NULL);
    }
    CHECK(same(last_error().resource, "c:async:cancel"));
    FINISH(QUORLOCK_CANCELLED, quorlock_once_begin_async(client, "c:async:late", 1000, &options, queue, NULL));
    CHECK(is_empty());
    OK(quorlock_guard_free(holder));
    check_released("c:async:cancel");
    tear_down();
}

static void release(quorlock_guard *guard) {
    CHECK(quorlock_guard_is_held(guard));
    CHECK(SUCCEED(quorlock_guard_release_async(guard, queue, NULL)).result == QUORLOCK_RELEASE_RESULT_RELEASED);
    OK(quorlock_guard_free(guard));
}

static void complete(quorlock_guard *guard) {
    CHECK(quorlock_guard_is_held(guard));
    SUCCEED(quorlock_guard_complete_async(guard, queue, NULL));
    OK(quorlock_guard_free(guard));
}

static void every_kind_of_lock_is_acquired_and_released(void) {
    const char *names[] = { "c:async:a", "c:async:b" };
    quorlock_acquire_options brief = QUORLOCK_ACQUIRE_OPTIONS_INIT;
    quorlock_inspection_info info = QUORLOCK_INSPECTION_INFO_INIT;
    quorlock_mode mode;
    brief.wait_ms = 20;
    set_up();

    quorlock_guard *guard = SUCCEED(quorlock_multi_acquire_async(client, names, 2, NULL, queue, NULL)).guard;
    FINISH(QUORLOCK_CONTENDED, quorlock_multi_try_acquire_async(rival, names, 2, NULL, queue, NULL));
    FINISH(QUORLOCK_CONTENDED, quorlock_mutex_try_acquire_async(rival, names[0], NULL, queue, NULL));
    FINISH(QUORLOCK_TIMEOUT, quorlock_mutex_acquire_async(rival, names[1], &brief, queue, NULL));
    CHECK(last_error().status == QUORLOCK_TIMEOUT && same(last_error().resource, names[1]));
    quorlock_inspection *seen = SUCCEED(quorlock_client_inspect_async(rival, names[0], queue, NULL)).inspection;
    CHECK(quorlock_inspection_read(seen, &info) == QUORLOCK_OK && info.holder != NULL);
    OK(quorlock_inspection_free(seen));
    SUCCEED(quorlock_guard_extend_async(guard, queue, NULL));
    release(guard);
    release(SUCCEED(quorlock_mutex_try_acquire_async(client, "c:async:try", NULL, queue, NULL)).guard);

    guard = SUCCEED(quorlock_semaphore_acquire_async(client, "c:async:s", 1, NULL, queue, NULL)).guard;
    FINISH(QUORLOCK_CONTENDED, quorlock_semaphore_try_acquire_async(rival, "c:async:s", 1, NULL, queue, NULL));
    seen = SUCCEED(quorlock_semaphore_inspect_async(rival, "c:async:s", 1, queue, NULL)).inspection;
    CHECK(quorlock_inspection_read(seen, &info) == QUORLOCK_OK && info.slot_count == 1);
    OK(quorlock_inspection_free(seen));
    release(guard);

    guard = SUCCEED(quorlock_rwlock_acquire_async(client, "c:async:rw", QUORLOCK_MODE_UPGRADEABLE, NULL, queue, NULL)).guard;
    quorlock_guard *reader =
        SUCCEED(quorlock_rwlock_try_acquire_async(rival, "c:async:rw", QUORLOCK_MODE_READ, NULL, queue, NULL)).guard;
    OK(quorlock_guard_upgrade_async(guard, &options, queue, NULL));
    OK(quorlock_canceller_cancel(canceller));
    EXPECT(QUORLOCK_CANCELLED, next().status);
    release(reader);
    SUCCEED(quorlock_guard_upgrade_async(guard, NULL, queue, NULL));
    CHECK(quorlock_guard_mode(guard, &mode) == QUORLOCK_OK && mode == QUORLOCK_MODE_WRITE);
    SUCCEED(quorlock_guard_downgrade_async(guard, queue, NULL));
    CHECK(quorlock_guard_mode(guard, &mode) == QUORLOCK_OK && mode == QUORLOCK_MODE_READ);
    release(guard);
    tear_down();
}

static void jobs_and_tickets_work_when_the_guard_is_freed_early(void) {
    set_up();
    quorlock_guard *guard = SUCCEED(quorlock_once_begin_async(client, "c:async:job", 600000, NULL, queue, NULL)).guard;
    SUCCEED(quorlock_guard_abandon_async(guard, queue, NULL));
    OK(quorlock_guard_free(guard));
    CHECK(!SUCCEED(quorlock_once_is_done_async(client, "c:async:job", 600000, queue, NULL)).done);
    guard = SUCCEED(quorlock_once_begin_async(client, "c:async:job", 600000, NULL, queue, NULL)).guard;
    OK(quorlock_guard_complete_async(guard, queue, NULL));
    OK(quorlock_guard_free(guard));
    OK(next().status);
    CHECK(SUCCEED(quorlock_once_is_done_async(rival, "c:async:job", 600000, queue, NULL)).done);
    CHECK(SUCCEED(quorlock_once_begin_async(rival, "c:async:job", 600000, NULL, queue, NULL)).guard == NULL);
    CHECK(SUCCEED(quorlock_once_forget_async(rival, "c:async:job", 600000, queue, NULL)).done);
    CHECK(!SUCCEED(quorlock_once_forget_async(rival, "c:async:job", 600000, queue, NULL)).done);

    guard = SUCCEED(quorlock_mutex_acquire_async(client, "c:async:ticket", NULL, queue, NULL)).guard;
    OK(quorlock_guard_detach_async(guard, QUORLOCK_UNSET, queue, NULL));
    OK(quorlock_guard_free(guard));
    quorlock_ticket *ticket = next().ticket;
    complete(SUCCEED(quorlock_client_adopt_async(rival, ticket, NULL, queue, NULL)).guard);
    FINISH(QUORLOCK_NOT_HELD, quorlock_client_adopt_async(rival, ticket, NULL, queue, NULL));
    CHECK(same(last_error().ticket_state, "spent"));
    OK(quorlock_ticket_free(ticket));
    tear_down();
}

static void a_release_does_not_record_a_job(void) {
    set_up();
    quorlock_guard *guard = SUCCEED(quorlock_once_begin_async(client, "c:async:undecided", 600000, NULL, queue, NULL)).guard;
    FINISH(QUORLOCK_INVALID_ARGUMENT, quorlock_guard_release_async(guard, queue, NULL));
    CHECK(same(last_error().field, "release") && !quorlock_guard_is_held(guard));
    OK(quorlock_guard_free(guard));
    complete(SUCCEED(quorlock_once_begin_async(rival, "c:async:undecided", 600000, NULL, queue, NULL)).guard);
    tear_down();
}

static void an_election_reports_its_leader_and_the_loss(void) {
    quorlock_election *first, *second;
    set_up();
    OK(quorlock_client_elect(client, "c:async:lead", NULL, &first));
    quorlock_guard *term = SUCCEED(quorlock_election_wait_until_leader_async(first, QUORLOCK_UNSET, NULL, queue, NULL)).guard;
    OK(quorlock_client_elect(rival, "c:async:lead", NULL, &second));
    const char *leader = SUCCEED(quorlock_election_leader_async(second, queue, NULL)).leader;
    CHECK(leader != NULL && strstr(leader, "/c") != NULL);
    OK(quorlock_election_wait_until_leader_async(second, QUORLOCK_UNSET, canceller, queue, NULL));
    OK(quorlock_canceller_cancel(canceller));
    EXPECT(QUORLOCK_CANCELLED, next().status);

    OK(quorlock_guard_wait_lost_async(term, queue, &term));
    CHECK(is_empty());
    OK(quorlock_election_resign_async(first, queue, NULL));
    for (int i = 0; i < 2; i++) {
        quorlock_completion done = next();
        CHECK(done.user_data == &term ? done.loss == QUORLOCK_LOSS_RESIGNED : done.result == QUORLOCK_RELEASE_RESULT_RELEASED);
    }
    OK(quorlock_guard_free(term));
    OK(quorlock_election_free(first));
    OK(quorlock_election_free(second));
    tear_down();
}

static void waiting_for_a_loss_ends_when_the_guard_is_freed(void) {
    quorlock_guard *guard;
    set_up();
    OK(quorlock_mutex_acquire(client, "c:async:watched", NULL, &guard));
    OK(quorlock_guard_wait_lost_async(guard, queue, NULL));
    OK(quorlock_guard_free(guard));
    EXPECT(QUORLOCK_NOT_HELD, next().status);
    tear_down();
}

static void a_client_is_checked_changed_and_closed(void) {
    quorlock_health_info info = QUORLOCK_HEALTH_INFO_INIT;
    set_up();
    quorlock_health *health = SUCCEED(quorlock_client_health_async(client, queue, NULL)).health;
    CHECK(quorlock_health_read(health, &info) == QUORLOCK_OK && info.has_quorum);
    OK(quorlock_health_free(health));
    SUCCEED(quorlock_client_change_nodes_async(client, nodes, node_count, QUORLOCK_UNSET, NULL, queue, NULL));
    CHECK(SUCCEED(quorlock_client_close_async(client, PATIENCE_MS, queue, NULL)).finished);
    FINISH(QUORLOCK_CLOSED, quorlock_mutex_acquire_async(client, "c:async:closed", NULL, queue, NULL));
    tear_down();
}

static void a_call_that_is_rejected_has_no_completion(void) {
    set_up();
    EXPECT(QUORLOCK_INVALID_ARGUMENT, quorlock_mutex_acquire_async(client, "", &options, queue, NULL));
    EXPECT(QUORLOCK_INVALID_ARGUMENT, quorlock_semaphore_acquire_async(client, "c:async:s", 0, NULL, queue, NULL));
    OK(quorlock_canceller_cancel(canceller));
    CHECK(is_empty());
    tear_down();
}

static void replace_queue(void) {
    OK(quorlock_queue_free(queue));
    OK(quorlock_queue_new(NULL, NULL, &queue));
}

static void freeing_the_queue_releases_uncollected_locks(void) {
    quorlock_guard *guard;
    set_up();
    OK(quorlock_mutex_acquire_async(client, "c:async:left", NULL, queue, NULL));
    CHECK(is_readable(PATIENCE_MS));
    replace_queue();
    check_released("c:async:left");

    OK(quorlock_once_begin_async(client, "c:async:left-job", 600000, NULL, queue, NULL));
    CHECK(is_readable(PATIENCE_MS));
    replace_queue();
    complete(SUCCEED(quorlock_once_begin_async(rival, "c:async:left-job", 600000, NULL, queue, NULL)).guard);

    OK(quorlock_mutex_acquire(client, "c:async:left-ticket", NULL, &guard));
    OK(quorlock_guard_detach_async(guard, QUORLOCK_UNSET, queue, NULL));
    OK(quorlock_guard_free(guard));
    CHECK(is_readable(PATIENCE_MS));
    replace_queue();
    /* A program that shuts down closes its client next. */
    OK(quorlock_client_close(client, PATIENCE_MS, NULL));
    check_released("c:async:left-ticket");
    tear_down();
}

static void freeing_the_queue_cancels_waiting_calls(void) {
    quorlock_guard *holder;
    quorlock_stats stats = QUORLOCK_STATS_INIT;
    set_up();
    OK(quorlock_mutex_acquire(rival, "c:async:dropped", NULL, &holder));
    for (int i = 0; i < 10; i++) {
        OK(quorlock_mutex_acquire_async(client, "c:async:dropped", NULL, queue, NULL));
    }
    OK(quorlock_guard_extend(holder));
    replace_queue();
    /* Runs on the library's thread, after any attempt that was in progress during the cancellation. */
    OK(quorlock_guard_extend(holder));
    release(holder);
    /* A call that was still waiting would acquire the lock before this one. */
    release(SUCCEED(quorlock_mutex_acquire_async(client, "c:async:dropped", NULL, queue, NULL)).guard);
    CHECK(quorlock_client_stats(client, &stats) == QUORLOCK_OK && stats.acquired == 1);
    tear_down();
}

/* Cancels before, around and after the moment at which the lock is acquired. */
static void cancelling_releases_a_lock_that_was_not_collected(void) {
    set_up();
    for (int round = 0; round < 30 && checks_failed == 0; round++) {
        OK(quorlock_mutex_acquire_async(client, "c:async:race", &options, queue, NULL));
        if (round % 3 == 0) {
            CHECK(is_readable(PATIENCE_MS));
        } else if (round % 3 == 1) {
            usleep((useconds_t)round * 20);
        }
        OK(quorlock_canceller_cancel(canceller));
        check_released("c:async:race");
        quorlock_completion done = next();
        CHECK(done.status == QUORLOCK_CANCELLED && done.guard == NULL);
        OK(quorlock_canceller_free(canceller));
        OK(quorlock_canceller_new(&canceller));
        options.canceller = canceller;
    }
    tear_down();
}

static void closing_the_client_fails_waiting_and_uncollected_calls(void) {
    set_up();
    OK(quorlock_mutex_acquire_async(client, "c:async:close", NULL, queue, NULL));
    CHECK(is_readable(PATIENCE_MS));
    OK(quorlock_mutex_acquire_async(client, "c:async:close", NULL, queue, NULL));
    OK(quorlock_mutex_acquire_async(client, "c:async:close-race", NULL, queue, NULL));
    OK(quorlock_client_close(client, PATIENCE_MS, NULL));
    check_released("c:async:close");
    check_released("c:async:close-race");
    for (int i = 0; i < 3; i++) {
        quorlock_completion done = next();
        CHECK(done.status == QUORLOCK_CLOSED && done.guard == NULL);
    }
    tear_down();
}

static void a_lock_lost_in_the_queue_is_not_returned(void) {
    quorlock_election *election;
    set_up();
    OK(quorlock_client_elect(client, "c:async:stale", NULL, &election));
    OK(quorlock_election_wait_until_leader_async(election, QUORLOCK_UNSET, NULL, queue, NULL));
    CHECK(is_readable(PATIENCE_MS));
    OK(quorlock_election_resign(election, NULL));
    quorlock_completion done = next();
    CHECK(done.status == QUORLOCK_LEASE_LOST && done.guard == NULL);
    OK(quorlock_election_free(election));
    tear_down();
}

static void count_wake_up(void *count) {
    atomic_fetch_add((atomic_int *)count, 1);
}

static void the_callback_runs_when_the_queue_stops_being_empty(void) {
    atomic_int wake_ups = 0;
    quorlock_completion done = QUORLOCK_COMPLETION_INIT;
    quorlock_queue *other;
    set_up();
    OK(quorlock_queue_new(count_wake_up, &wake_ups, &other));
    OK(quorlock_canceller_cancel(canceller));
    for (int round = 1; round <= 2; round++) {
        /* Cancelled calls complete immediately. */
        OK(quorlock_mutex_acquire_async(client, "c:async:wake", &options, other, NULL));
        OK(quorlock_mutex_acquire_async(client, "c:async:wake", &options, other, NULL));
        CHECK(wake_ups == round);
        OK(quorlock_queue_next(other, 0, &done));
        OK(quorlock_queue_next(other, 0, &done));
        EXPECT(QUORLOCK_TIMEOUT, quorlock_queue_next(other, 1, &done));
    }
    OK(quorlock_mutex_acquire_async(client, "c:async:wake", NULL, other, &wake_ups));
    OK(quorlock_queue_next(other, QUORLOCK_UNSET, &done));
    CHECK(done.user_data == &wake_ups);
    release(done.guard);
    OK(quorlock_queue_free(other));
    CHECK(wake_ups == 3);
    tear_down();
}

static atomic_int collected;

/* Acquires and releases through `shared` until that queue is freed. */
static void *use_queue(void *shared) {
    quorlock_completion done = QUORLOCK_COMPLETION_INIT;
    while (quorlock_mutex_acquire_async(client, "c:async:shared", NULL, shared, NULL) == QUORLOCK_OK &&
           quorlock_queue_next(shared, QUORLOCK_UNSET, &done) == QUORLOCK_OK) {
        quorlock_guard_free(done.guard);
        collected++;
    }
    return NULL;
}

static void a_queue_is_freed_while_other_threads_use_it(void) {
    pthread_t threads[3];
    set_up();
    for (int round = 0; round < 5; round++) {
        collected = 0;
        for (int i = 0; i < 3; i++) {
            pthread_create(&threads[i], NULL, use_queue, queue);
        }
        while (collected < 10) {
            sleep_ms(1);
        }
        replace_queue();
        for (int i = 0; i < 3; i++) {
            pthread_join(threads[i], NULL);
        }
        check_released("c:async:shared");
    }
    tear_down();
}

static void calls_return_while_the_server_does_not_respond(void) {
    struct sockaddr_in address = { .sin_family = AF_INET, .sin_addr.s_addr = htonl(INADDR_LOOPBACK) };
    socklen_t length = sizeof address;
    int server = socket(AF_INET, SOCK_STREAM, 0);
    CHECK(bind(server, (struct sockaddr *)&address, length) == 0 && listen(server, 8) == 0);
    CHECK(getsockname(server, (struct sockaddr *)&address, &length) == 0);
    char url[64];
    const char *silent[] = { url };
    snprintf(url, sizeof url, "redis://127.0.0.1:%d", ntohs(address.sin_port));
    quorlock_client_options slow = QUORLOCK_CLIENT_OPTIONS_INIT;
    quorlock_client *stuck;
    slow.connect_timeout_ms = 60000;
    slow.wait_ms = PATIENCE_MS;

    set_up();
    OK(quorlock_client_connect(silent, 1, &slow, &stuck));
    OK(quorlock_mutex_acquire_async(stuck, "c:async:silent", &options, queue, NULL));
    OK(quorlock_client_health_async(stuck, queue, NULL));
    CHECK(is_empty());
    OK(quorlock_canceller_cancel(canceller));
    EXPECT(QUORLOCK_CANCELLED, next().status);
    OK(quorlock_client_close(stuck, 0, NULL));
    OK(quorlock_client_free(stuck));
    tear_down();
    close(server);
}

int main(int argc, char **argv) {
    static const test tests[] = {
        TEST(a_thousand_calls_wait_in_one_thread),
        TEST(one_canceller_cancels_a_thousand_calls),
        TEST(every_kind_of_lock_is_acquired_and_released),
        TEST(jobs_and_tickets_work_when_the_guard_is_freed_early),
        TEST(a_release_does_not_record_a_job),
        TEST(an_election_reports_its_leader_and_the_loss),
        TEST(waiting_for_a_loss_ends_when_the_guard_is_freed),
        TEST(a_client_is_checked_changed_and_closed),
        TEST(a_call_that_is_rejected_has_no_completion),
        TEST(freeing_the_queue_releases_uncollected_locks),
        TEST(freeing_the_queue_cancels_waiting_calls),
        TEST(cancelling_releases_a_lock_that_was_not_collected),
        TEST(closing_the_client_fails_waiting_and_uncollected_calls),
        TEST(a_lock_lost_in_the_queue_is_not_returned),
        TEST(the_callback_runs_when_the_queue_stops_being_empty),
        TEST(a_queue_is_freed_while_other_threads_use_it),
        TEST(calls_return_while_the_server_does_not_respond),
    };
    return RUN(tests);
}
