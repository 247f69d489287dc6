/* Handoff: a publisher acquires a lock and passes it to a consumer, which releases it.
 *
 * The lock stays held during the handoff. If the queue delivers the ticket more than once, only one
 * consumer can adopt the lock. */
#include "example.h"

/* Tries to adopt the ticket again, and prints the reason for the rejection. */
static void show_refusal(const char *when, quorlock_status status) {
    quorlock_error error = QUORLOCK_ERROR_INIT;
    if (status != QUORLOCK_NOT_HELD) {
        fprintf(stderr, "two consumers hold the same lock\n");
        exit(1);
    }
    must(quorlock_last_error(&error));
    printf("delivered %s: %s\n", when, error.message);
}

int main(void) {
    quorlock_client *publisher = connect_client(NULL), *consumer = connect_client(NULL);
    quorlock_client *twin = connect_client(NULL);
    quorlock_acquire_options options = QUORLOCK_ACQUIRE_OPTIONS_INIT;
    options.wait_ms = 10000;
    quorlock_guard *guard, *none;
    quorlock_ticket *ticket, *received;
    quorlock_ticket_info info = QUORLOCK_TICKET_INFO_INIT;
    uint64_t before, after;
    const char *text;

    must(quorlock_mutex_acquire(publisher, "example:payment:42", &options, &guard));
    must(quorlock_guard_fencing_token(guard, &before));
    /* The ticket is valid for 30 s. After this call, the publisher's guard no longer holds the
     * lock. */
    must(quorlock_guard_detach(guard, 30000, &ticket));
    quorlock_guard_free(guard);
    must(quorlock_ticket_read(ticket, &info));
    printf("publisher: ticket %s for %s\n", info.id, info.resource);

    /* Anyone with the encoded ticket can take the lock. Put it in the job data, and do not log
     * it. */
    must(quorlock_ticket_encode(ticket, &text));

    must(quorlock_ticket_decode(text, &received));
    must(quorlock_client_adopt(consumer, received, NULL, &guard));
    must(quorlock_guard_fencing_token(guard, &after));
    printf("consumer: adopted the lock, fencing token increased: %s\n", after > before ? "true" : "false");

    show_refusal("twice", quorlock_client_adopt(twin, received, NULL, &none));
    must(quorlock_guard_release(guard, NULL));
    quorlock_guard_free(guard);
    show_refusal("later", quorlock_client_adopt(twin, received, NULL, &none));

    quorlock_ticket_free(ticket);
    quorlock_ticket_free(received);
    quorlock_client_free(publisher);
    quorlock_client_free(consumer);
    quorlock_client_free(twin);
    return 0;
}
