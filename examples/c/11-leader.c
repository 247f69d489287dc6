/* Leader election: one process leads, and a standby takes over when the leader resigns. */
#include "example.h"

/* Starts a candidate. It campaigns in the background until it resigns or is freed. */
static quorlock_election *stand(quorlock_client *client) {
    quorlock_election *election;
    must(quorlock_client_elect(client, "example:scheduler", NULL, &election));
    return election;
}

int main(void) {
    /* Simulate two instances of a service on separate machines. */
    quorlock_client *first = connect_client("first"), *second = connect_client("second");
    quorlock_guard *tenure, *next;
    quorlock_loss loss;
    const char *leader;
    uint64_t before, after;

    quorlock_election *one = stand(first);
    must(quorlock_election_wait_until_leader(one, QUORLOCK_UNSET, NULL, &tenure));
    quorlock_election *other = stand(second);
    must(quorlock_election_leader(other, &leader));
    printf("leader: %s, second leads: %s\n", leader == NULL ? "(none)" : strrchr(leader, '/') + 1,
           quorlock_election_is_leader(other) ? "true" : "false");

    /* Check leadership before each step that only the leader may perform. */
    must(quorlock_guard_check(tenure));

    /* Resigning hands over immediately. After a crash, the standby would wait for the TTL. */
    must(quorlock_election_resign(one, NULL));
    must(quorlock_election_wait_until_leader(other, QUORLOCK_UNSET, NULL, &next));
    must(quorlock_guard_loss(tenure, &loss));
    must(quorlock_guard_fencing_token(tenure, &before));
    must(quorlock_guard_fencing_token(next, &after));
    printf("first: %s\n", quorlock_loss_name((int32_t)loss));
    printf("second leads, fencing token increased: %s\n", after > before ? "true" : "false");

    quorlock_guard_free(tenure);
    quorlock_guard_free(next);
    quorlock_election_free(one);
    quorlock_election_free(other);
    quorlock_client_free(first);
    quorlock_client_free(second);
    return 0;
}
