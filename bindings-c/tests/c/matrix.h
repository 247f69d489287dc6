/* What the generated matrix stands on: one world of live objects per call, out-parameters full of
 * poison, and the checks on what is left of it. */
#ifndef MATRIX_H
#define MATRIX_H

#include "harness.h"

#define POISON 0xa5

/* One of each kind of object, alive, and one of each that is dead. */
typedef struct {
    quorlock_client *client;
    quorlock_guard *guard;
    /* Of a read/write lock, and of a semaphore. */
    quorlock_guard *upgradeable, *permit;
    quorlock_canceller *canceller;
    quorlock_ticket *ticket;
    quorlock_inspection *inspection;
    /* Of the semaphore. */
    quorlock_inspection *slots;
    quorlock_listing *listing;
    quorlock_break_report *break_report;
    quorlock_health *health;
    quorlock_election *election;
    quorlock_schedule *schedule;
    quorlock_run *run;
    /* Contains one completion. */
    quorlock_queue *queue;
    const char *text;
    const char *nodes[1];
} world;

static world dead;

/* Listings, runs and break reports are slow to create and never change, so worlds share them until a call frees them. */
static void add_reports(world *made) {
    static quorlock_listing *listing;
    static quorlock_break_report *report;
    static quorlock_run *run;
    if (quorlock_listing_read(listing, &(quorlock_listing_info)QUORLOCK_LISTING_INFO_INIT) != QUORLOCK_OK) {
        OK(quorlock_client_locks(made->client, "held", QUORLOCK_UNSET, NULL, &listing));
    }
    if (quorlock_break_report_read(report, &(quorlock_break_info)QUORLOCK_BREAK_INFO_INIT) != QUORLOCK_OK) {
        quorlock_guard *broken;
        OK(quorlock_mutex_acquire(made->client, "broken", NULL, &broken));
        quorlock_break_options force = QUORLOCK_BREAK_OPTIONS_INIT;
        force.force = 1;
        OK(quorlock_client_break_lock(made->client, "broken", "test", &force, &report));
        OK(quorlock_guard_free(broken));
    }
    if (quorlock_run_read(run, &(quorlock_run_info)QUORLOCK_RUN_INFO_INIT) != QUORLOCK_OK) {
        quorlock_guard *running;
        OK(quorlock_schedule_begin_now(made->schedule, NULL, &running));
        OK(quorlock_guard_complete(running));
        OK(quorlock_guard_free(running));
        OK(quorlock_schedule_last_run(made->schedule, &run));
    }
    made->run = run;
    made->listing = listing;
    made->break_report = report;
}

static world make_world(void) {
    static int count;
    static char node[64];
    world made = { .nodes = { node } };
    quorlock_guard *handed;
    snprintf(node, sizeof node, "memory://matrix-%d", count++);
    OK(quorlock_client_connect(made.nodes, 1, NULL, &made.client));
    OK(quorlock_mutex_acquire(made.client, "held", NULL, &made.guard));
    OK(quorlock_rwlock_acquire(made.client, "shared", QUORLOCK_MODE_UPGRADEABLE, NULL, &made.upgradeable));
    OK(quorlock_semaphore_acquire(made.client, "shared", 1, NULL, &made.permit));
    OK(quorlock_mutex_acquire(made.client, "handed", NULL, &handed));
    OK(quorlock_guard_detach(handed, QUORLOCK_UNSET, &made.ticket));
    OK(quorlock_queue_new(NULL, NULL, &made.queue));
    OK(quorlock_guard_wait_lost_async(handed, made.queue, NULL));
    OK(quorlock_guard_free(handed));
    OK(quorlock_ticket_encode(made.ticket, &made.text));
    OK(quorlock_canceller_new(&made.canceller));
    OK(quorlock_client_inspect(made.client, "shared", &made.inspection));
    OK(quorlock_semaphore_inspect(made.client, "shared", 1, &made.slots));
    OK(quorlock_client_health(made.client, &made.health));
    OK(quorlock_client_elect(made.client, "led", NULL, &made.election));
    quorlock_schedule_options timing = QUORLOCK_SCHEDULE_OPTIONS_INIT;
    timing.window_ms = 60000;
    OK(quorlock_client_schedule(made.client, "timed", &timing, &made.schedule));
    add_reports(&made);
    return made;
}

/* Frees what is left: a call may have freed one of them. */
static void end_world(world *made) {
    quorlock_queue_free(made->queue);
    quorlock_guard_free(made->guard);
    quorlock_guard_free(made->upgradeable);
    quorlock_guard_free(made->permit);
    quorlock_ticket_free(made->ticket);
    quorlock_canceller_free(made->canceller);
    quorlock_inspection_free(made->inspection);
    quorlock_inspection_free(made->slots);
    if (made == &dead) {
        quorlock_listing_free(made->listing);
        quorlock_run_free(made->run);
        quorlock_break_report_free(made->break_report);
    }
    quorlock_health_free(made->health);
    quorlock_election_free(made->election);
    quorlock_schedule_free(made->schedule);
    quorlock_client_free(made->client);
}

static void on_loss(quorlock_loss loss, void *user_data) {
    (void)loss;
    (void)user_data;
}

static const char *execute_sql(const char *sql, void *user_data) {
    (void)sql;
    (void)user_data;
    return NULL;
}

static bool send_job(const char *ticket, void *user_data) {
    (void)ticket;
    (void)user_data;
    return true;
}

static quorlock_status do_work(const quorlock_guard *guard, void *user_data) {
    (void)user_data;
    return quorlock_guard_check(guard);
}

static bool is_all(const void *place, unsigned char byte, size_t size) {
    const unsigned char *at = place;
    for (size_t i = 0; i < size; i++) {
        if (at[i] != byte) {
            return false;
        }
    }
    return true;
}

/* After a call: blank where it failed, written where it did not. `from` skips a struct's size. */
static void check_out(const char *what, quorlock_status status, const void *place, size_t from, size_t size) {
    const unsigned char *at = (const unsigned char *)place + from;
    bool good = status == QUORLOCK_OK ? !is_all(at, POISON, size - from) : is_all(at, 0, size - from);
    if (!good) {
        checks_failed++;
        printf("%s: an out-parameter is %s\n", what, status == QUORLOCK_OK ? "not written" : "not blank");
    }
    if (((const unsigned char *)place)[size] != POISON) {
        checks_failed++;
        printf("%s: written beyond an out-parameter\n", what);
    }
}

static void check_status(const char *what, int expected, int status) {
    if (status != expected) {
        checks_failed++;
        printf("%s: %s, not %s (%s)\n", what, quorlock_status_name(status), quorlock_status_name(expected),
               quorlock_last_error_message());
    }
}

#endif
