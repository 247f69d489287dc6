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

typedef struct {
    char ticket[1024];
} job;

/* Stands in for a queue. Anyone with the encoded ticket can take the lock. Put it in the job data,
 * and do not log it. */
static bool send_job(const char *ticket, void *user_data) {
    job *queued = user_data;
    return (size_t)snprintf(queued->ticket, sizeof queued->ticket, "%s", ticket) < sizeof queued->ticket;
}

int main(void) {
    quorlock_client *publisher = connect_client(NULL), *consumer = connect_client(NULL);
    quorlock_client *twin = connect_client(NULL);
    quorlock_guard *guard, *none;
    quorlock_ticket *received;
    quorlock_ticket_info info = QUORLOCK_TICKET_INFO_INIT;
    uint64_t token;
    job queued;
    bool published;

    /* The job keeps the lock for 30 s in the queue. If send_job fails, the lock is released. */
    must(quorlock_mutex_publish(publisher, "example:payment:42", 30000, NULL, send_job, &queued, &published));
    if (!published) {
        puts("publisher: the payment is already queued or running");
        exit(0);
    }

    must(quorlock_ticket_decode(queued.ticket, &received));
    must(quorlock_ticket_read(received, &info));
    printf("consumer: ticket %s for %s\n", info.id, info.resource);
    must(quorlock_client_adopt(consumer, received, NULL, &guard));
    must(quorlock_guard_fencing_token(guard, &token));
    printf("consumer: adopted the lock, fencing token increased: %s\n",
           token > info.fencing_token ? "true" : "false");

    show_refusal("twice", quorlock_client_adopt(twin, received, NULL, &none));
    must(quorlock_guard_release(guard, NULL));
    quorlock_guard_free(guard);
    show_refusal("later", quorlock_client_adopt(twin, received, NULL, &none));

    quorlock_ticket_free(received);
    quorlock_client_free(publisher);
    quorlock_client_free(consumer);
    quorlock_client_free(twin);
    return 0;
}
