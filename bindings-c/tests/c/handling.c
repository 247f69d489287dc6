/* Handling a delivery with quorlock_client_handle. Runs over any nodes. */
#include "harness.h"

#define HOUR_MS 3600000

typedef struct {
    quorlock_client *client;
    char ticket[1024];
    int result, runs;
    const char *ids[2];
    const quorlock_guard *guard;
} job;

static bool send_job(const char *ticket, void *user_data) {
    job *queued = user_data;
    snprintf(queued->ticket, sizeof queued->ticket, "%s", ticket);
    return true;
}

static job publish(const char *name) {
    job queued = { .client = connect_with(NULL) };
    bool published;
    OK(quorlock_mutex_publish(queued.client, name, HOUR_MS, NULL, send_job, &queued, &published));
    CHECK(published);
    return queued;
}

static quorlock_status work(const quorlock_guard *guard, void *user_data) {
    job *queued = user_data;
    CHECK(quorlock_guard_is_held(guard));
    queued->guard = guard;
    queued->runs++;
    return (quorlock_status)queued->result;
}

/* Delivers the job, and checks the status and whether the work ran. */
#define DELIVER(queued, callback, status, has_run)                                                            \
    do {                                                                                                      \
        bool ran = !(has_run);                                                                                \
        EXPECT(status, quorlock_client_handle((queued).client, (queued).ticket, NULL, callback, &(queued), &ran)); \
        CHECK(ran == (has_run));                                                                              \
    } while (0)

static void failed_work_runs_again_and_completed_work_does_not(void) {
    job queued = publish("c:handle:failed");
    queued.result = QUORLOCK_TIMEOUT;
    DELIVER(queued, work, QUORLOCK_TIMEOUT, true);
    CHECK(same(last_error().operation, "handle") && same(last_error().resource, "c:handle:failed"));
    queued.result = 1;
    DELIVER(queued, work, QUORLOCK_CANCELLED, true);
    queued.result = QUORLOCK_OK;
    DELIVER(queued, work, QUORLOCK_OK, true);
    CHECK(strstr(quorlock_last_error_message(), "work returned 1,") != NULL);
    DELIVER(queued, work, QUORLOCK_OK, false);
    CHECK(queued.runs == 3);
    EXPECT(QUORLOCK_INVALID_ARGUMENT, quorlock_guard_check(queued.guard));
    OK(quorlock_client_free(queued.client));
}

static job publish_once(const char *name) {
    job queued = { .client = connect_with(NULL) };
    bool published;
    OK(quorlock_once_publish(queued.client, name, HOUR_MS, HOUR_MS, NULL, send_job, &queued, &published));
    CHECK(published);
    return queued;
}

/* Runs a fence's statement like an SQLite database that has already recorded every job ID. */
static const char *execute_repeated_job(const char *sql, void *user_data) {
    (void)user_data;
    return strstr(sql, "quorlock_done") != NULL ? "integer overflow" : NULL;
}

/* Fences one transaction for each of the job's IDs, and returns the status of the last fence. */
static quorlock_status fence_each_id(const quorlock_guard *guard, void *user_data) {
    job *queued = user_data;
    quorlock_status status = QUORLOCK_OK;
    for (size_t i = 0; i < 2 && queued->ids[i] != NULL; i++) {
        status = quorlock_guard_fence(guard, "sqlite", queued->ids[i], execute_repeated_job, NULL);
    }
    return status;
}

static void already_done_completes_only_the_run_once_job_of_that_name(void) {
    job queued = publish_once("c:handle:batch");
    queued.ids[0] = "c:handle:payment";
    DELIVER(queued, fence_each_id, QUORLOCK_ALREADY_DONE, true);
    CHECK(same(last_error().operation, "fence"));

    /* Only the last fence counts. */
    queued.ids[0] = "c:handle:batch";
    queued.ids[1] = "c:handle:payment";
    DELIVER(queued, fence_each_id, QUORLOCK_ALREADY_DONE, true);

    /* The status must come from a fence of this delivery. */
    queued.result = QUORLOCK_ALREADY_DONE;
    DELIVER(queued, work, QUORLOCK_ALREADY_DONE, true);

    queued.ids[0] = "c:handle:payment";
    queued.ids[1] = "c:handle:batch";
    DELIVER(queued, fence_each_id, QUORLOCK_OK, true);
    DELIVER(queued, fence_each_id, QUORLOCK_OK, false);
    OK(quorlock_client_free(queued.client));
}

static void already_done_fails_the_job_of_a_mutex(void) {
    job queued = publish("c:handle:account");
    queued.ids[0] = "c:handle:account";
    DELIVER(queued, fence_each_id, QUORLOCK_ALREADY_DONE, true);
    DELIVER(queued, work, QUORLOCK_OK, true);
    OK(quorlock_client_free(queued.client));
}

static quorlock_status test_id_with_an_inner_guard(const quorlock_guard *guard, void *user_data) {
    job *queued = user_data;
    quorlock_guard *inner;
    OK(quorlock_guard_reenter(guard, &inner));
    quorlock_status status =
        quorlock_guard_fence_with(inner, "sqlite", NULL, queued->ids[0], NULL, execute_repeated_job, NULL);
    OK(quorlock_guard_free(inner));
    return status;
}

static void the_same_rule_applies_to_unless_done_and_inner_guards(void) {
    job queued = publish_once("c:handle:inner");
    queued.ids[0] = "c:handle:step";
    DELIVER(queued, test_id_with_an_inner_guard, QUORLOCK_ALREADY_DONE, true);
    queued.ids[0] = "c:handle:inner";
    DELIVER(queued, test_id_with_an_inner_guard, QUORLOCK_OK, true);
    DELIVER(queued, work, QUORLOCK_OK, false);
    OK(quorlock_client_free(queued.client));
}

static quorlock_status release_and_free(const quorlock_guard *guard, void *user_data) {
    job *queued = user_data;
    quorlock_queue *queue;
    EXPECT(QUORLOCK_INVALID_ARGUMENT, quorlock_guard_release(guard, NULL));
    EXPECT(QUORLOCK_INVALID_ARGUMENT, quorlock_guard_complete(guard));
    EXPECT(QUORLOCK_INVALID_ARGUMENT, quorlock_guard_abandon(guard));
    OK(quorlock_queue_new(NULL, NULL, &queue));
    EXPECT(QUORLOCK_INVALID_ARGUMENT, quorlock_guard_release_async(guard, queue, NULL));
    EXPECT(QUORLOCK_INVALID_ARGUMENT, quorlock_guard_complete_async(guard, queue, NULL));
    EXPECT(QUORLOCK_INVALID_ARGUMENT, quorlock_guard_abandon_async(guard, queue, NULL));
    OK(quorlock_queue_free(queue));
    OK(quorlock_guard_free((quorlock_guard *)guard));
    DELIVER(*queued, work, QUORLOCK_CONTENDED, false);
    return (quorlock_status)queued->result;
}

static void only_the_result_of_the_work_ends_the_job(void) {
    job queued = publish("c:handle:freed");
    queued.result = QUORLOCK_CANCELLED;
    DELIVER(queued, release_and_free, QUORLOCK_CANCELLED, true);
    queued.result = QUORLOCK_OK;
    DELIVER(queued, release_and_free, QUORLOCK_OK, true);
    DELIVER(queued, work, QUORLOCK_OK, false);
    OK(quorlock_client_free(queued.client));
}

static quorlock_status close_client(const quorlock_guard *guard, void *user_data) {
    job *queued = user_data;
    quorlock_client *rival = connect_with(NULL);
    quorlock_guard *none;
    const char *name;
    bool finished = true;
    OK(quorlock_guard_resource(guard, &name));
    OK(quorlock_client_close(queued->client, 0, &finished));
    CHECK(!finished && !quorlock_guard_is_held(guard));
    /* The lock stays until this function returns. */
    EXPECT(QUORLOCK_CONTENDED, quorlock_mutex_try_acquire(rival, name, NULL, &none));
    OK(quorlock_client_free(rival));
    return queued->result == QUORLOCK_OK ? QUORLOCK_OK : quorlock_guard_check(guard);
}

static void work_that_lost_its_lock_is_not_acknowledged(void) {
    job ignored = publish("c:handle:lost"), checked = publish("c:handle:checked");
    DELIVER(ignored, close_client, QUORLOCK_LEASE_LOST, true);
    checked.result = QUORLOCK_LEASE_LOST;
    DELIVER(checked, close_client, QUORLOCK_LEASE_LOST, true);
    CHECK(same(last_error().operation, "check"));
    OK(quorlock_client_free(ignored.client));
    OK(quorlock_client_free(checked.client));
}

static quorlock_status publish_next(const quorlock_guard *guard, void *user_data) {
    return quorlock_guard_publish(guard, HOUR_MS, send_job, user_data);
}

static void the_work_can_pass_its_lock_to_another_job(void) {
    job queued = publish("c:handle:chain");
    DELIVER(queued, publish_next, QUORLOCK_OK, true);
    DELIVER(queued, work, QUORLOCK_OK, true);
    OK(quorlock_client_free(queued.client));
}

int main(int argc, char **argv) {
    static const test tests[] = {
        TEST(failed_work_runs_again_and_completed_work_does_not),
        TEST(already_done_completes_only_the_run_once_job_of_that_name),
        TEST(already_done_fails_the_job_of_a_mutex),
        TEST(the_same_rule_applies_to_unless_done_and_inner_guards),
        TEST(only_the_result_of_the_work_ends_the_job),
        TEST(work_that_lost_its_lock_is_not_acknowledged),
        TEST(the_work_can_pass_its_lock_to_another_job),
    };
    return RUN(tests);
}
