/* The locks that are more than a mutex of one name. Runs over any nodes. */
#include <pthread.h>

#include "harness.h"

static quorlock_acquire_options waiting(uint64_t wait_ms) {
    quorlock_acquire_options options = QUORLOCK_ACQUIRE_OPTIONS_INIT;
    options.wait_ms = wait_ms;
    return options;
}

/* The guard's slots, as one number with a bit for each. */
static uint64_t slots_of(const quorlock_guard *guard) {
    const uint32_t *slots;
    size_t count;
    uint64_t bits = 0;
    OK(quorlock_guard_slots(guard, &slots, &count));
    for (size_t i = 0; i < count; i++) {
        bits |= UINT64_C(1) << slots[i];
    }
    return bits;
}

static void a_semaphore_lets_in_as_many_as_it_has_permits(void) {
    quorlock_client *client = connect_with(NULL), *other = connect_with(NULL);
    quorlock_acquire_options options = waiting(5000);
    quorlock_guard *one, *two, *three, *none;
    OK(quorlock_semaphore_acquire(client, "c:printers", 3, &options, &one));
    OK(quorlock_semaphore_acquire(other, "c:printers", 3, &options, &two));
    OK(quorlock_semaphore_try_acquire(client, "c:printers", 3, NULL, &three));
    CHECK((slots_of(one) | slots_of(two) | slots_of(three)) == 7);
    EXPECT(QUORLOCK_CONTENDED, quorlock_semaphore_try_acquire(other, "c:printers", 3, NULL, &none));
    CHECK(none == NULL && same(last_error().resource, "c:printers"));
    options.wait_ms = 50;
    EXPECT(QUORLOCK_TIMEOUT, quorlock_semaphore_acquire(other, "c:printers", 3, &options, &none));

    /* Two at once: all or none. */
    OK(quorlock_guard_release(one, NULL));
    options.wait_ms = 0;
    options.permits = 2;
    EXPECT(QUORLOCK_CONTENDED, quorlock_semaphore_acquire(other, "c:printers", 3, &options, &none));
    OK(quorlock_guard_release(three, NULL));
    options.wait_ms = 5000;
    OK(quorlock_semaphore_acquire(other, "c:printers", 3, &options, &none));
    CHECK((slots_of(none) | slots_of(two)) == 7);
    OK(quorlock_guard_free(none));

    /* The mutex of the same name is another lock, and has no slots. */
    OK(quorlock_mutex_acquire(client, "c:printers", NULL, &none));
    CHECK(slots_of(none) == 0);
    OK(quorlock_guard_free(none));
    OK(quorlock_guard_free(one));
    OK(quorlock_guard_free(two));
    OK(quorlock_guard_free(three));
    OK(quorlock_client_free(client));
    OK(quorlock_client_free(other));
}

static void permits_out_of_bounds_are_refused(void) {
    quorlock_client *client = connect_with(NULL);
    quorlock_acquire_options options = waiting(0);
    quorlock_guard *none;
    uint64_t limits[] = { 0, 1001, UINT64_C(1) << 32, (UINT64_C(1) << 32) + 1, (uint64_t)-1 };
    for (size_t i = 0; i < sizeof limits / sizeof limits[0]; i++) {
        EXPECT(QUORLOCK_INVALID_ARGUMENT,
               quorlock_semaphore_acquire(client, "c:bounds", limits[i], NULL, &none));
        CHECK(none == NULL && same(last_error().field, "limit"));
    }
    uint64_t wanted[] = { 0, 4, (UINT64_C(1) << 32) + 1 };
    for (size_t i = 0; i < sizeof wanted / sizeof wanted[0]; i++) {
        options.permits = wanted[i];
        EXPECT(QUORLOCK_INVALID_ARGUMENT, quorlock_semaphore_acquire(client, "c:bounds", 3, &options, &none));
        CHECK(same(last_error().field, "permits"));
    }
    options.permits = 1;
    EXPECT(QUORLOCK_INVALID_ARGUMENT, quorlock_mutex_acquire(client, "c:bounds", &options, &none));
    CHECK(same(last_error().field, "permits"));
    OK(quorlock_client_free(client));
}

static void several_resources_are_taken_together(void) {
    quorlock_client *client = connect_with(NULL), *other = connect_with(NULL);
    const char *names[] = { "c:account:2", "c:account:1" }, *const *resources;
    quorlock_acquire_options options = waiting(0);
    quorlock_guard *both, *none, *single;
    const char *resource;
    size_t count;
    OK(quorlock_multi_acquire(client, names, 2, NULL, &both));
    OK(quorlock_guard_resources(both, &resources, &count));
    CHECK(count == 2 && same(resources[0], "c:account:1") && same(resources[1], "c:account:2"));
    OK(quorlock_guard_resource(both, &resource));
    CHECK(same(resource, "c:account:1, c:account:2") || same(resource, "c:account:2, c:account:1"));
    EXPECT(QUORLOCK_CONTENDED, quorlock_mutex_try_acquire(other, "c:account:1", NULL, &none));
    EXPECT(QUORLOCK_CONTENDED, quorlock_multi_try_acquire(other, names + 1, 1, NULL, &none));
    OK(quorlock_guard_release(both, NULL));
    OK(quorlock_guard_free(both));

    /* One of them is taken: none is had, and nothing is left behind. */
    OK(quorlock_mutex_acquire(other, "c:account:1", NULL, &single));
    EXPECT(QUORLOCK_CONTENDED, quorlock_multi_try_acquire(client, names, 2, NULL, &both));
    CHECK(both == NULL && last_error().resource != NULL);
    EXPECT(QUORLOCK_CONTENDED, quorlock_multi_acquire(client, names, 2, &options, &both));
    options.wait_ms = 5000;
    OK(quorlock_mutex_acquire(other, "c:account:2", &options, &none));
    OK(quorlock_guard_resources(none, &resources, &count));
    CHECK(count == 1 && same(resources[0], "c:account:2"));
    OK(quorlock_guard_free(none));
    OK(quorlock_guard_free(single));
    OK(quorlock_client_free(client));
    OK(quorlock_client_free(other));
}

static void names_that_are_no_list_are_refused(void) {
    quorlock_client *client = connect_with(NULL);
    const char *names[70], *twice[] = { "c:a", "c:a" }, *missing[] = { "c:a", NULL };
    char texts[70][16];
    quorlock_guard *none;
    for (int i = 0; i < 70; i++) {
        snprintf(texts[i], sizeof texts[i], "c:many:%d", i);
        names[i] = texts[i];
    }
    EXPECT(QUORLOCK_INVALID_ARGUMENT, quorlock_multi_acquire(client, names, 0, NULL, &none));
    CHECK(same(last_error().field, "names"));
    EXPECT(QUORLOCK_INVALID_ARGUMENT, quorlock_multi_acquire(client, names, 65, NULL, &none));
    CHECK(same(last_error().field, "names"));
    OK(quorlock_multi_acquire(client, twice, 2, NULL, &none));
    OK(quorlock_guard_free(none));
    EXPECT(QUORLOCK_INVALID_ARGUMENT, quorlock_multi_acquire(client, missing, 2, NULL, &none));
    CHECK(same(last_error().field, "names[1]"));
    OK(quorlock_multi_acquire(client, names, 64, NULL, &none));
    OK(quorlock_guard_free(none));
    OK(quorlock_client_free(client));
}

static void a_lock_that_was_re_entered_is_given_back_with_the_last_guard(void) {
    quorlock_client *client = connect_with(NULL);
    quorlock_guard *outer, *inner, *none;
    quorlock_release_result result;
    quorlock_ticket *ticket;
    OK(quorlock_mutex_acquire(client, "c:reentered", NULL, &outer));
    OK(quorlock_guard_reenter(outer, &inner));
    CHECK(inner != outer && quorlock_guard_is_held(inner));
    EXPECT(QUORLOCK_INVALID_ARGUMENT, quorlock_guard_detach(outer, QUORLOCK_UNSET, &ticket));
    OK(quorlock_guard_release(outer, &result));
    CHECK(result == QUORLOCK_RELEASE_RESULT_STILL_HELD);
    CHECK(same(quorlock_release_result_name((int32_t)result), "still_held"));
    CHECK(!quorlock_guard_is_held(outer) && quorlock_guard_is_held(inner));
    EXPECT(QUORLOCK_NOT_HELD, quorlock_guard_reenter(outer, &none));
    CHECK(none == NULL);
    EXPECT(QUORLOCK_CONTENDED, quorlock_mutex_try_acquire(client, "c:reentered", NULL, &none));
    OK(quorlock_guard_release(inner, &result));
    CHECK(result == QUORLOCK_RELEASE_RESULT_RELEASED);
    OK(quorlock_mutex_try_acquire(client, "c:reentered", NULL, &none));
    OK(quorlock_guard_free(none));
    OK(quorlock_guard_free(inner));
    OK(quorlock_guard_free(outer));
    OK(quorlock_client_free(client));
}

typedef struct {
    quorlock_client *client;
    quorlock_canceller *canceller;
    quorlock_status status;
} waiter;

static void *wait_for_a_permit(void *argument) {
    waiter *waiter = argument;
    quorlock_acquire_options options = waiting(30000);
    quorlock_guard *guard;
    options.canceller = waiter->canceller;
    waiter->status = quorlock_semaphore_acquire(waiter->client, "c:given-up", 1, &options, &guard);
    return NULL;
}

static void waiting_for_a_permit_can_be_given_up(void) {
    quorlock_client *client = connect_with(NULL);
    quorlock_guard *holder, *next;
    pthread_t thread;
    waiter waiter = { .client = client };
    OK(quorlock_canceller_new(&waiter.canceller));
    OK(quorlock_semaphore_acquire(client, "c:given-up", 1, NULL, &holder));
    pthread_create(&thread, NULL, wait_for_a_permit, &waiter);
    sleep_ms(50);
    OK(quorlock_canceller_cancel(waiter.canceller));
    pthread_join(thread, NULL);
    CHECK(waiter.status == QUORLOCK_CANCELLED);
    OK(quorlock_guard_release(holder, NULL));
    quorlock_acquire_options options = waiting(5000);
    OK(quorlock_semaphore_acquire(client, "c:given-up", 1, &options, &next));
    OK(quorlock_guard_free(next));
    OK(quorlock_guard_free(holder));
    OK(quorlock_canceller_free(waiter.canceller));
    OK(quorlock_client_free(client));
}

static quorlock_mode mode_of(const quorlock_guard *guard) {
    quorlock_mode mode;
    OK(quorlock_guard_mode(guard, &mode));
    return mode;
}

static void readers_share_and_a_writer_is_alone(void) {
    quorlock_client *client = connect_with(NULL), *other = connect_with(NULL);
    quorlock_acquire_options options = waiting(5000);
    quorlock_guard *one, *two, *writer, *none;
    OK(quorlock_rwlock_acquire(client, "c:page", QUORLOCK_MODE_READ, &options, &one));
    OK(quorlock_rwlock_try_acquire(other, "c:page", QUORLOCK_MODE_READ, NULL, &two));
    CHECK(mode_of(one) == QUORLOCK_MODE_READ && same(quorlock_mode_name((int32_t)mode_of(one)), "read"));
    EXPECT(QUORLOCK_CONTENDED, quorlock_rwlock_try_acquire(other, "c:page", QUORLOCK_MODE_WRITE, NULL, &none));
    CHECK(none == NULL && same(last_error().resource, "c:page"));
    OK(quorlock_guard_release(one, NULL));
    OK(quorlock_guard_release(two, NULL));
    OK(quorlock_rwlock_acquire(other, "c:page", QUORLOCK_MODE_WRITE, &options, &writer));
    CHECK(mode_of(writer) == QUORLOCK_MODE_WRITE);
    EXPECT(QUORLOCK_CONTENDED, quorlock_rwlock_try_acquire(client, "c:page", QUORLOCK_MODE_READ, NULL, &none));
    OK(quorlock_guard_downgrade(writer));
    CHECK(mode_of(writer) == QUORLOCK_MODE_READ);
    OK(quorlock_rwlock_acquire(client, "c:page", QUORLOCK_MODE_READ, &options, &none));
    OK(quorlock_guard_free(none));

    /* The mutex of the same name is another lock, and has no mode. */
    OK(quorlock_mutex_acquire(client, "c:page", NULL, &none));
    CHECK(mode_of(none) == QUORLOCK_MODE_NONE);
    EXPECT(QUORLOCK_INVALID_ARGUMENT, quorlock_guard_upgrade(none, NULL));
    CHECK(same(last_error().field, "guard"));
    EXPECT(QUORLOCK_INVALID_ARGUMENT, quorlock_guard_downgrade(none));
    OK(quorlock_guard_free(none));
    for (int32_t wrong = -1; wrong <= 4; wrong += wrong == 0 ? 4 : 1) {
        EXPECT(QUORLOCK_INVALID_ARGUMENT, quorlock_rwlock_acquire(client, "c:page", wrong, NULL, &none));
        CHECK(same(last_error().field, "mode"));
    }
    OK(quorlock_guard_free(one));
    OK(quorlock_guard_free(two));
    OK(quorlock_guard_free(writer));
    OK(quorlock_client_free(client));
    OK(quorlock_client_free(other));
}

typedef struct {
    quorlock_guard *guard;
    quorlock_canceller *canceller;
    quorlock_status status;
} upgrader;

static void *become_the_writer(void *argument) {
    upgrader *upgrader = argument;
    quorlock_acquire_options options = waiting(30000);
    options.canceller = upgrader->canceller;
    upgrader->status = quorlock_guard_upgrade(upgrader->guard, &options);
    return NULL;
}

static void an_upgrade_waits_for_the_readers(void) {
    quorlock_client *client = connect_with(NULL), *other = connect_with(NULL);
    quorlock_acquire_options options = waiting(50);
    quorlock_guard *reader;
    upgrader upgrader = { 0 };
    pthread_t thread;
    uint64_t before, after;
    OK(quorlock_canceller_new(&upgrader.canceller));
    OK(quorlock_rwlock_acquire(client, "c:up", QUORLOCK_MODE_UPGRADEABLE, NULL, &upgrader.guard));
    OK(quorlock_rwlock_acquire(other, "c:up", QUORLOCK_MODE_READ, NULL, &reader));
    OK(quorlock_guard_fencing_token(upgrader.guard, &before));
    EXPECT(QUORLOCK_TIMEOUT, quorlock_guard_upgrade(upgrader.guard, &options));
    EXPECT(QUORLOCK_CONTENDED, quorlock_guard_upgrade(reader, &options));
    CHECK(mode_of(upgrader.guard) == QUORLOCK_MODE_UPGRADEABLE && quorlock_guard_is_held(upgrader.guard));

    /* Given up: it holds the lock as before. */
    pthread_create(&thread, NULL, become_the_writer, &upgrader);
    sleep_ms(50);
    OK(quorlock_canceller_cancel(upgrader.canceller));
    pthread_join(thread, NULL);
    CHECK(upgrader.status == QUORLOCK_CANCELLED && quorlock_guard_is_held(upgrader.guard));
    CHECK(mode_of(upgrader.guard) == QUORLOCK_MODE_UPGRADEABLE);
    OK(quorlock_canceller_free(upgrader.canceller));

    upgrader.canceller = NULL;
    pthread_create(&thread, NULL, become_the_writer, &upgrader);
    sleep_ms(50);
    OK(quorlock_guard_release(reader, NULL));
    pthread_join(thread, NULL);
    CHECK(upgrader.status == QUORLOCK_OK && mode_of(upgrader.guard) == QUORLOCK_MODE_WRITE);
    OK(quorlock_guard_fencing_token(upgrader.guard, &after));
    CHECK(after > before);
    OK(quorlock_guard_free(reader));
    OK(quorlock_guard_free(upgrader.guard));
    OK(quorlock_client_free(client));
    OK(quorlock_client_free(other));
}

static void a_guard_freed_while_it_is_upgraded_ends_the_call(void) {
    quorlock_client *client = connect_with(NULL), *other = connect_with(NULL);
    quorlock_acquire_options options = waiting(10000);
    quorlock_guard *reader, *next;
    upgrader upgrader = { 0 };
    pthread_t thread;
    OK(quorlock_rwlock_acquire(client, "c:freed-up", QUORLOCK_MODE_UPGRADEABLE, NULL, &upgrader.guard));
    OK(quorlock_rwlock_acquire(other, "c:freed-up", QUORLOCK_MODE_READ, NULL, &reader));
    pthread_create(&thread, NULL, become_the_writer, &upgrader);
    sleep_ms(50);
    int64_t before = now_ms();
    OK(quorlock_guard_free(upgrader.guard));
    pthread_join(thread, NULL);
    /* The second where the thread came too late to begin. */
    CHECK(upgrader.status == QUORLOCK_NOT_HELD || upgrader.status == QUORLOCK_INVALID_ARGUMENT);
    CHECK(now_ms() - before < 20000);
    OK(quorlock_guard_release(reader, NULL));
    OK(quorlock_rwlock_acquire(other, "c:freed-up", QUORLOCK_MODE_WRITE, &options, &next));
    OK(quorlock_guard_free(next));
    OK(quorlock_guard_free(reader));
    OK(quorlock_client_free(client));
    OK(quorlock_client_free(other));
}

static void an_inspection_shows_who_has_which_slot(void) {
    quorlock_client_options named = QUORLOCK_CLIENT_OPTIONS_INIT;
    named.label = "printer seven";
    quorlock_client *client = connect_with(&named);
    quorlock_acquire_options options = waiting(5000);
    quorlock_inspection *inspection;
    quorlock_inspection_info info = QUORLOCK_INSPECTION_INFO_INIT;
    quorlock_slot_view slot = QUORLOCK_SLOT_VIEW_INIT;
    quorlock_guard *guard;
    uint64_t shown = 0;
    options.permits = 2;
    OK(quorlock_semaphore_acquire(client, "c:seen-slots", 5, &options, &guard));
    OK(quorlock_semaphore_inspect(client, "c:seen-slots", 5, &inspection));
    OK(quorlock_inspection_read(inspection, &info));
    CHECK(info.slot_count == 2 && info.node_count == node_count);
    for (size_t i = 0; i < info.slot_count; i++) {
        OK(quorlock_inspection_slot(inspection, i, &slot));
        CHECK(slot.holder != NULL && strstr(slot.holder, "/c/printer seven") != NULL);
        shown |= UINT64_C(1) << slot.slot;
    }
    CHECK(shown == slots_of(guard));
    EXPECT(QUORLOCK_INVALID_ARGUMENT, quorlock_inspection_slot(inspection, 2, &slot));
    CHECK(slot.holder == NULL && same(last_error().field, "index"));
    OK(quorlock_inspection_free(inspection));
    EXPECT(QUORLOCK_INVALID_ARGUMENT, quorlock_semaphore_inspect(client, "c:seen-slots", 0, &inspection));
    OK(quorlock_guard_free(guard));
    OK(quorlock_client_free(client));
}

static void an_inspection_shows_who_shares_a_lock(void) {
    quorlock_client_options named = QUORLOCK_CLIENT_OPTIONS_INIT;
    named.label = "the editor";
    quorlock_client *client = connect_with(NULL), *other = connect_with(&named);
    quorlock_inspection *inspection;
    quorlock_node_view view = QUORLOCK_NODE_VIEW_INIT;
    quorlock_sharer_view first = QUORLOCK_SHARER_VIEW_INIT, second = QUORLOCK_SHARER_VIEW_INIT;
    quorlock_guard *reader, *editor;
    size_t shown = 0;
    OK(quorlock_rwlock_acquire(client, "c:seen-page", QUORLOCK_MODE_READ, NULL, &reader));
    OK(quorlock_rwlock_acquire(other, "c:seen-page", QUORLOCK_MODE_UPGRADEABLE, NULL, &editor));
    OK(quorlock_client_inspect(client, "c:seen-page", &inspection));
    for (size_t i = 0; i < node_count; i++) {
        OK(quorlock_inspection_node(inspection, i, &view));
        CHECK(view.owner == NULL && view.not_voting_ms == -1 && view.sharers_waiting == 0);
        if (view.sharer_count == 2) {
            OK(quorlock_inspection_sharer(inspection, i, 0, &first));
            OK(quorlock_inspection_sharer(inspection, i, 1, &second));
            CHECK(first.mode == QUORLOCK_MODE_UPGRADEABLE && strstr(first.owner, "/c/the editor") != NULL);
            CHECK(second.mode == QUORLOCK_MODE_READ && second.remaining_ms > 0);
            EXPECT(QUORLOCK_INVALID_ARGUMENT, quorlock_inspection_sharer(inspection, i, 2, &first));
            CHECK(first.owner == NULL && same(last_error().field, "index"));
            shown++;
        }
    }
    CHECK(shown > node_count / 2);
    EXPECT(QUORLOCK_INVALID_ARGUMENT, quorlock_inspection_sharer(inspection, node_count, 0, &first));
    CHECK(same(last_error().field, "node"));
    OK(quorlock_inspection_free(inspection));
    OK(quorlock_guard_free(reader));
    OK(quorlock_guard_free(editor));
    OK(quorlock_client_free(client));
    OK(quorlock_client_free(other));
}

/* A database that fails for the statements that contain `part`. */
typedef struct {
    const char *part, *message;
    int statements;
} database;

static const char *run_sql(const char *sql, void *user_data) {
    database *db = user_data;
    db->statements++;
    return db->part && strstr(sql, db->part) ? db->message : NULL;
}

static void fence_stops_at_a_database_error_and_explains_it(void) {
    quorlock_client *client = connect_with(NULL);
    quorlock_guard *guard;
    OK(quorlock_mutex_acquire(client, "c:fence", NULL, &guard));
    database db = { NULL, NULL, 0 };
    OK(quorlock_guard_fence(guard, NULL, "charge:42", run_sql, &db));
    CHECK(db.statements == 4);
    db = (database){ "quorlock_fences", "integer overflow", 0 };
    EXPECT(QUORLOCK_LEASE_LOST, quorlock_guard_fence(guard, "sqlite", "charge:42", run_sql, &db));
    CHECK(db.statements == 1);
    db = (database){ "quorlock_done", "integer overflow", 0 };
    EXPECT(QUORLOCK_ALREADY_DONE, quorlock_guard_fence(guard, "sqlite", "charge:42", run_sql, &db));
    EXPECT(QUORLOCK_ALREADY_DONE, quorlock_guard_fence_with(guard, "sqlite", NULL, "charge:42", NULL, run_sql, &db));
    EXPECT(QUORLOCK_INVALID_ARGUMENT, quorlock_guard_fence_with(guard, "sqlite", "a", "b", NULL, run_sql, &db));
    db = (database){ "<=> @quorlock", "1690 valor fuera de rango", 0 };
    EXPECT(QUORLOCK_CONTENDED, quorlock_guard_fence(guard, "mysql", NULL, run_sql, &db));
    OK(quorlock_guard_fence_with(guard, "mysql", NULL, NULL, "off", run_sql, &db));
    EXPECT(QUORLOCK_INVALID_ARGUMENT, quorlock_guard_fence_with(guard, "mysql", NULL, NULL, "lax", run_sql, &db));
    db = (database){ "quorlock_done", "database is locked", 0 };
    EXPECT(QUORLOCK_CANCELLED, quorlock_guard_fence(guard, "sqlite", "charge:42", run_sql, &db));
    OK(quorlock_guard_free(guard));
    OK(quorlock_client_free(client));
}

int main(int argc, char **argv) {
    static const test tests[] = {
        TEST(a_semaphore_lets_in_as_many_as_it_has_permits),
        TEST(permits_out_of_bounds_are_refused),
        TEST(several_resources_are_taken_together),
        TEST(names_that_are_no_list_are_refused),
        TEST(a_lock_that_was_re_entered_is_given_back_with_the_last_guard),
        TEST(waiting_for_a_permit_can_be_given_up),
        TEST(readers_share_and_a_writer_is_alone),
        TEST(an_upgrade_waits_for_the_readers),
        TEST(a_guard_freed_while_it_is_upgraded_ends_the_call),
        TEST(an_inspection_shows_who_has_which_slot),
        TEST(an_inspection_shows_who_shares_a_lock),
        TEST(fence_stops_at_a_database_error_and_explains_it),
    };
    return RUN(tests);
}
