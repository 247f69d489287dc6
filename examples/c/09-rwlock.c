/* Read-write lock: many readers share a price list, and one editor updates it exclusively. */
#include <pthread.h>
#include <stdatomic.h>

#include "example.h"

static quorlock_client *client;
/* These two values must change together. A read between the two writes would be inconsistent. */
static atomic_int net = 100, gross = 119, torn;

static quorlock_guard *hold(int32_t mode) {
    quorlock_guard *guard;
    must(quorlock_rwlock_acquire(client, "example:prices", mode, NULL, &guard));
    return guard;
}

static void give_back(quorlock_guard *guard) {
    must(quorlock_guard_release(guard, NULL));
    quorlock_guard_free(guard);
}

static void *read_prices(void *unused) {
    (void)unused;
    for (int i = 0; i < 5; i++) {
        quorlock_guard *guard = hold(QUORLOCK_MODE_READ);
        int read = atomic_load(&net);
        sleep_ms(5);
        atomic_fetch_add(&torn, read * 119 != atomic_load(&gross) * 100);
        give_back(guard);
    }
    return NULL;
}

/* Reads concurrently with the readers, and upgrades to a write lock only to change the prices. */
static void *edit(void *unused) {
    (void)unused;
    quorlock_guard *guard = hold(QUORLOCK_MODE_UPGRADEABLE);
    if (atomic_load(&net) < 200) {
        must(quorlock_guard_upgrade(guard, NULL));
        atomic_store(&net, 200);
        sleep_ms(5);
        atomic_store(&gross, 238);
        must(quorlock_guard_downgrade(guard));
        printf("prices updated, readers can continue\n");
    }
    give_back(guard);
    return NULL;
}

int main(void) {
    pthread_t threads[4];
    client = connect_client(NULL);
    for (int i = 0; i < 4; i++) {
        pthread_create(&threads[i], NULL, i < 3 ? read_prices : edit, NULL);
    }
    for (int i = 0; i < 4; i++) {
        pthread_join(threads[i], NULL);
    }
    printf("net %d, gross %d, inconsistent reads: %d\n", atomic_load(&net), atomic_load(&gross),
           atomic_load(&torn));
    quorlock_client_free(client);
    return 0;
}
