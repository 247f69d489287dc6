/* Publishing a job with its lock. Runs over any nodes. tests/scenarios compares the outcomes across languages. */
#include <pthread.h>

#include "harness.h"

#define HOUR_MS 3600000

/* A queue that has room for one ticket. */
typedef struct {
    bool is_down;
    int calls;
    pthread_t thread;
    char ticket[1024];
} queue;

static bool send_job(const char *ticket, void *user_data) {
    queue *jobs = user_data;
    jobs->calls++;
    jobs->thread = pthread_self();
    snprintf(jobs->ticket, sizeof jobs->ticket, "%s", ticket);
    return !jobs->is_down;
}

static quorlock_status adopt(quorlock_client *client, const char *text, quorlock_guard **guard_out) {
    quorlock_ticket *ticket;
    OK(quorlock_ticket_decode(text, &ticket));
    quorlock_status status = quorlock_client_adopt(client, ticket, NULL, guard_out);
    OK(quorlock_ticket_free(ticket));
    return status;
}

/* Runs the queued job, and returns its ticket's TTL. */
static uint64_t run_job(quorlock_client *client, const queue *jobs) {
    quorlock_ticket *ticket;
    quorlock_ticket_info info = QUORLOCK_TICKET_INFO_INIT;
    quorlock_guard *guard;
    OK(quorlock_ticket_decode(jobs->ticket, &ticket));
    OK(quorlock_ticket_read(ticket, &info));
    OK(quorlock_ticket_free(ticket));
    OK(adopt(client, jobs->ticket, &guard));
    OK(quorlock_guard_complete(guard));
    OK(quorlock_guard_free(guard));
    return info.ttl_ms;
}

static void a_duplicate_is_not_an_error(void) {
    quorlock_client *client = connect_with(NULL);
    queue jobs = { 0 };
    bool published;
    OK(quorlock_mutex_publish(client, "c:publish:twice", 60000, NULL, send_job, &jobs, &published));
    CHECK(published && jobs.calls == 1 && pthread_equal(jobs.thread, pthread_self()));
    OK(quorlock_mutex_publish(client, "c:publish:twice", 60000, NULL, send_job, &jobs, &published));
    CHECK(!published && jobs.calls == 1);

    quorlock_inspection *inspection;
    quorlock_inspection_info info = QUORLOCK_INSPECTION_INFO_INIT;
    quorlock_stats stats = QUORLOCK_STATS_INIT;
    OK(quorlock_client_inspect(client, "c:publish:twice", &inspection));
    OK(quorlock_inspection_read(inspection, &info));
    CHECK(info.job_state != NULL && strcmp(info.job_state, "queued") == 0);
    CHECK(info.job_age_ms >= 0 && info.job_age_ms <= 60000 && info.job_pause_ms == -1);
    CHECK(info.job_remaining_ms > 0 && info.job_remaining_ms <= 60000);
    OK(quorlock_inspection_free(inspection));
    OK(quorlock_client_stats(client, &stats));
    CHECK(stats.jobs_published == 1 && stats.jobs_skipped_queued == 1 && stats.jobs_skipped_done == 0);
    CHECK(run_job(client, &jobs) == 60000);
    OK(quorlock_client_free(client));
}

static bool publish_while_sending(const char *ticket, void *user_data) {
    quorlock_client *other = connect_with(NULL);
    quorlock_acquire_options options = QUORLOCK_ACQUIRE_OPTIONS_INIT;
    quorlock_canceller *canceller;
    queue unused = { 0 };
    bool published = true;
    options.wait_ms = 0;
    EXPECT(QUORLOCK_CONTENDED,
           quorlock_mutex_publish(other, "c:publish:unsent", 60000, &options, send_job, &unused, &published));
    CHECK(!published && strstr(quorlock_last_error_message(), "has not sent its job yet") != NULL);
    options.wait_ms = 50;
    EXPECT(QUORLOCK_TIMEOUT,
           quorlock_mutex_publish(other, "c:publish:unsent", 60000, &options, send_job, &unused, &published));
    OK(quorlock_canceller_new(&canceller));
    OK(quorlock_canceller_cancel(canceller));
    options.canceller = canceller;
    EXPECT(QUORLOCK_CANCELLED,
           quorlock_mutex_publish(other, "c:publish:unsent", 60000, &options, send_job, &unused, &published));
    OK(quorlock_canceller_free(canceller));
    CHECK(unused.calls == 0);
    OK(quorlock_client_free(other));
    return send_job(ticket, user_data);
}

static void an_unsent_job_is_an_error_for_other_publishers(void) {
    quorlock_client *client = connect_with(NULL);
    queue jobs = { 0 };
    bool published;
    OK(quorlock_mutex_publish(client, "c:publish:unsent", 60000, NULL, publish_while_sending, &jobs, &published));
    CHECK(published);
    run_job(client, &jobs);
    OK(quorlock_client_free(client));
}

static void a_failed_send_releases_the_lock(void) {
    quorlock_client *client = connect_with(NULL);
    queue jobs = { .is_down = true };
    bool published = true;
    EXPECT(QUORLOCK_CANCELLED,
           quorlock_once_publish(client, "c:publish:down", HOUR_MS, QUORLOCK_UNSET, NULL, send_job, &jobs, &published));
    CHECK(!published && same(last_error().operation, "publish") && same(last_error().resource, "c:publish:down"));
    jobs.is_down = false;
    OK(quorlock_once_publish(client, "c:publish:down", HOUR_MS, QUORLOCK_UNSET, NULL, send_job, &jobs, &published));
    CHECK(published && run_job(client, &jobs) == 600000);
    OK(quorlock_client_free(client));
}

static void an_invalid_ticket_ttl_changes_nothing(void) {
    quorlock_client *client = connect_with(NULL);
    quorlock_guard *guard;
    queue jobs = { 0 };
    bool published;
    EXPECT(QUORLOCK_INVALID_ARGUMENT,
           quorlock_mutex_publish(client, "c:publish:ttl", 0, NULL, send_job, &jobs, &published));
    CHECK(same(last_error().field, "detach.ttl_ms"));
    OK(quorlock_mutex_try_acquire(client, "c:publish:ttl", NULL, &guard));
    EXPECT(QUORLOCK_INVALID_ARGUMENT, quorlock_guard_publish(guard, 25 * HOUR_MS, send_job, &jobs));
    CHECK(quorlock_guard_is_held(guard) && jobs.calls == 0);

    /* A TTL below the lock's TTL is valid, and is raised. */
    OK(quorlock_guard_publish(guard, 10, send_job, &jobs));
    EXPECT(QUORLOCK_NOT_HELD, quorlock_guard_publish(guard, 10, send_job, &jobs));
    OK(quorlock_guard_free(guard));
    CHECK(jobs.calls == 1 && run_job(client, &jobs) == 10000);
    OK(quorlock_client_free(client));
}

static void a_leader_cannot_publish_its_term(void) {
    quorlock_client *client = connect_with(NULL);
    quorlock_election *election;
    quorlock_guard *term;
    queue jobs = { 0 };
    OK(quorlock_client_elect(client, "c:publish:led", NULL, &election));
    OK(quorlock_election_wait_until_leader(election, 10000, NULL, &term));
    EXPECT(QUORLOCK_INVALID_ARGUMENT, quorlock_guard_publish(term, QUORLOCK_UNSET, send_job, &jobs));
    CHECK(jobs.calls == 0 && quorlock_guard_is_held(term) && quorlock_election_is_leader(election));
    OK(quorlock_guard_free(term));
    OK(quorlock_election_free(election));
    OK(quorlock_client_free(client));
}

static quorlock_guard *held;

static bool free_guard_and_send(const char *ticket, void *user_data) {
    CHECK(!quorlock_guard_is_held(held));
    OK(quorlock_guard_free(held));
    return send_job(ticket, user_data);
}

static void freeing_the_guard_during_the_send_keeps_the_lock(void) {
    quorlock_client *client = connect_with(NULL);
    queue jobs = { 0 };
    OK(quorlock_mutex_acquire(client, "c:publish:freed", NULL, &held));
    OK(quorlock_guard_publish(held, 60000, free_guard_and_send, &jobs));
    run_job(client, &jobs);
    OK(quorlock_client_free(client));
}

static void publish_on_loss(quorlock_loss loss, void *user_data) {
    (void)loss;
    EXPECT(QUORLOCK_INVALID_ARGUMENT, quorlock_guard_publish(held, QUORLOCK_UNSET, send_job, user_data));
    CHECK(same(last_error().field, "callback"));
}

static void a_loss_callback_cannot_publish(void) {
    quorlock_client *client = connect_with(NULL), *closed = connect_with(NULL);
    quorlock_guard *lost;
    queue jobs = { 0 };
    OK(quorlock_mutex_acquire(client, "c:publish:callback", NULL, &held));
    OK(quorlock_mutex_acquire(closed, "c:publish:lost", NULL, &lost));
    OK(quorlock_client_close(closed, 10000, NULL));
    OK(quorlock_guard_on_lost(lost, publish_on_loss, &jobs));
    CHECK(same(last_error().field, "callback") && jobs.calls == 0 && quorlock_guard_is_held(held));
    OK(quorlock_guard_free(lost));
    OK(quorlock_guard_free(held));
    OK(quorlock_client_free(closed));
    OK(quorlock_client_free(client));
}

int main(int argc, char **argv) {
    static const test tests[] = {
        TEST(a_duplicate_is_not_an_error),
        TEST(an_unsent_job_is_an_error_for_other_publishers),
        TEST(a_failed_send_releases_the_lock),
        TEST(an_invalid_ticket_ttl_changes_nothing),
        TEST(a_leader_cannot_publish_its_term),
        TEST(freeing_the_guard_during_the_send_keeps_the_lock),
        TEST(a_loss_callback_cannot_publish),
    };
    return RUN(tests);
}
