/* The library as a guest: programs that close its descriptors, or their own standard streams, and expect signals on
 * their own threads. Each test has a process of its own. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <poll.h>
#include <pthread.h>
#include <signal.h>
#include <stdatomic.h>
#include <sys/epoll.h>
#include <sys/socket.h>
#include <sys/wait.h>
#include <unistd.h>

#include "harness.h"

#define PAIRS 20
#define DESCRIPTORS 1024

static atomic_int sleeping_threads;
static pthread_mutex_t wake_gate = PTHREAD_MUTEX_INITIALIZER;

/* Counts the library's sleeping threads. They cannot continue while a test holds `wake_gate`. */
int epoll_wait(int poller, struct epoll_event *events, int capacity, int timeout) {
    if (timeout == 0) {
        return epoll_pwait(poller, events, capacity, 0, NULL);
    }
    sleeping_threads++;
    int count = epoll_pwait(poller, events, capacity, timeout, NULL);
    pthread_mutex_lock(&wake_gate);
    sleeping_threads--;
    pthread_mutex_unlock(&wake_gate);
    return count;
}

/* Runs `part` in a child, which has to end by itself. */
static void in_child(void (*part)(void)) {
    fflush(stdout);
    pid_t child = fork();
    if (child == 0) {
        checks_failed = 0;
        sleeping_threads = 0;
        pthread_mutex_init(&wake_gate, NULL);
        alarm(60);
        part();
        fflush(stdout);
        _exit(checks_failed == 0 ? 0 : 3);
    }
    int status = 0;
    waitpid(child, &status, 0);
    if (WIFSIGNALED(status)) {
        printf("ended by signal %d\n", WTERMSIG(status));
    }
    CHECK(WIFEXITED(status) && WEXITSTATUS(status) == 0);
}

static void lock_once(quorlock_client *client, const char *name) {
    quorlock_guard *guard;
    OK(quorlock_mutex_acquire(client, name, NULL, &guard));
    CHECK(quorlock_guard_is_held(guard));
    OK(quorlock_guard_release(guard, NULL));
    OK(quorlock_guard_free(guard));
}

static void close_all(void) {
    for (int descriptor = 3; descriptor < DESCRIPTORS; descriptor++) {
        close(descriptor);
    }
}

/* Sockets of the program's own, under the numbers that the library had. */
static int pairs[PAIRS][2];

static void open_sockets(void) {
    for (int i = 0; i < PAIRS; i++) {
        CHECK(socketpair(AF_UNIX, SOCK_STREAM, 0, pairs[i]) == 0);
    }
}

/* Replaces the descriptors while the library's thread sleeps. A running thread has already checked its descriptors, and
 * no check can be atomic with the write that follows it. */
static void replace_descriptors(void) {
    /* A blocked call writes to a descriptor every 500 ms, to check that the library's thread responds. */
    sleep_ms(750);
    pthread_mutex_lock(&wake_gate);
    while (sleeping_threads == 0) {
        sleep_ms(1);
    }
    close_all();
    open_sockets();
    pthread_mutex_unlock(&wake_gate);
}

/* What is written to them arrives, and nothing else. */
static void sockets_are_the_programs_own(void) {
    char text[64];
    for (int i = 0; i < PAIRS; i++) {
        CHECK(write(pairs[i][0], "payment", 7) == 7 && write(pairs[i][1], "receipt", 7) == 7);
    }
    sleep_ms(100);
    for (int i = 0; i < PAIRS; i++) {
        ssize_t there = recv(pairs[i][1], text, sizeof text, MSG_DONTWAIT);
        CHECK(there == 7 && memcmp(text, "payment", 7) == 0);
        ssize_t back = recv(pairs[i][0], text, sizeof text, MSG_DONTWAIT);
        CHECK(back == 7 && memcmp(text, "receipt", 7) == 0);
    }
}

static quorlock_client *before;

/* fork, close all, open its own: as a daemon begins. */
static void daemon_part(void) {
    close_all();
    open_sockets();
    quorlock_client *fresh = connect_with(NULL);
    lock_once(fresh, "c:daemon:fresh");
    lock_once(before, "c:daemon:inherited");
    sockets_are_the_programs_own();
    OK(quorlock_client_close(fresh, 5000, NULL));
    OK(quorlock_client_free(fresh));
    OK(quorlock_client_free(before));
    sockets_are_the_programs_own();
}

static void daemon_from_used_parent(void) {
    before = connect_with(NULL);
    lock_once(before, "c:daemon:parent");
    in_child(daemon_part);
    lock_once(before, "c:daemon:parent");
}

static void a_daemon_closes_what_it_inherited(void) {
    in_child(daemon_from_used_parent);
}

static volatile int told;

static void on_loss(quorlock_loss loss, void *user_data) {
    (void)loss;
    (void)user_data;
    told++;
}

static void hear_of_loss(void) {
    for (int64_t limit = now_ms() + 10000; told == 0 && now_ms() < limit;) {
        sleep_ms(5);
    }
    CHECK(told == 1);
}

static quorlock_client *client;
static volatile int64_t waited_until;

static void *wait_for_lock(void *canceller) {
    quorlock_guard *never = NULL;
    quorlock_acquire_options options = QUORLOCK_ACQUIRE_OPTIONS_INIT;
    options.wait_ms = 50000;
    options.canceller = canceller;
    CHECK(quorlock_mutex_acquire(client, "c:closed:held", &options, &never) != QUORLOCK_OK);
    waited_until = now_ms();
    return NULL;
}

/* The same without a fork, with a lock in hand and threads that wait for it. */
static void closing_part(void) {
    quorlock_guard *guard;
    quorlock_canceller *canceller;
    pthread_t waiters[2];
    client = connect_with(NULL);
    OK(quorlock_canceller_new(&canceller));
    OK(quorlock_mutex_acquire(client, "c:closed:held", NULL, &guard));
    OK(quorlock_guard_on_lost(guard, on_loss, NULL));
    pthread_create(&waiters[0], NULL, wait_for_lock, NULL);
    pthread_create(&waiters[1], NULL, wait_for_lock, canceller);
    replace_descriptors();
    int64_t closed = now_ms();
    lock_once(client, "c:closed:next");
    hear_of_loss();
    CHECK(!quorlock_guard_is_held(guard));
    CHECK(quorlock_guard_check(guard) != QUORLOCK_OK);
    CHECK(quorlock_guard_release(guard, NULL) != QUORLOCK_OK);
    OK(quorlock_guard_free(guard));
    pthread_join(waiters[0], NULL);
    pthread_join(waiters[1], NULL);
    CHECK(waited_until - closed < 5000);
    quorlock_client *fresh = connect_with(NULL);
    lock_once(fresh, "c:closed:fresh");
    sockets_are_the_programs_own();
    OK(quorlock_client_free(fresh));
    OK(quorlock_client_free(client));
    sockets_are_the_programs_own();
}

static void a_program_closes_all_descriptors_in_place(void) {
    in_child(closing_part);
}

/* Nobody calls the library any more: it notices by itself. */
static void silent_part(void) {
    quorlock_guard *guard;
    quorlock_client_options options = QUORLOCK_CLIENT_OPTIONS_INIT;
    options.ttl_ms = 3000;
    client = connect_with(&options);
    OK(quorlock_mutex_acquire(client, "c:closed:silent", NULL, &guard));
    OK(quorlock_guard_on_lost(guard, on_loss, NULL));
    replace_descriptors();
    hear_of_loss();
    sockets_are_the_programs_own();
}

static void the_holder_hears_that_its_lock_went_with_the_descriptors(void) {
    in_child(silent_part);
}

static quorlock_queue *queue;

static void inherited_queue_part(void) {
    quorlock_completion done = QUORLOCK_COMPLETION_INIT;
    EXPECT(QUORLOCK_FORKED, quorlock_queue_next(queue, 0, &done));
    EXPECT(QUORLOCK_FORKED, quorlock_mutex_acquire_async(client, "c:queue:child", NULL, queue, NULL));
    CHECK(quorlock_queue_fd(queue) == -1);
    OK(quorlock_queue_free(queue));
}

static void queue_part(void) {
    quorlock_completion done = QUORLOCK_COMPLETION_INIT;
    client = connect_with(NULL);
    OK(quorlock_queue_new(NULL, NULL, &queue));
    OK(quorlock_mutex_acquire_async(client, "c:queue:held", NULL, queue, NULL));
    struct pollfd watched = { quorlock_queue_fd(queue), POLLIN, 0 };
    CHECK(poll(&watched, 1, 30000) == 1);
    in_child(inherited_queue_part);
    CHECK(poll(&watched, 1, 0) == 1);
    OK(quorlock_queue_next(queue, 0, &done));
    CHECK(quorlock_guard_is_held(done.guard));

    OK(quorlock_mutex_acquire_async(client, "c:queue:held", NULL, queue, &watched));
    replace_descriptors();
    CHECK(quorlock_queue_fd(queue) == -1);
    OK(quorlock_mutex_acquire_async(client, "c:queue:next", NULL, queue, NULL));
    for (int i = 0; i < 2; i++) {
        OK(quorlock_queue_next(queue, 30000, &done));
        EXPECT(done.user_data == &watched ? QUORLOCK_FORKED : QUORLOCK_OK, done.status);
    }
    OK(quorlock_queue_free(queue));
    sockets_are_the_programs_own();
}

static void a_queue_survives_a_fork_and_closed_descriptors(void) {
    in_child(queue_part);
}

static void streams_part(void) {
    int out = fcntl(1, F_DUPFD, 100);
    close(0);
    close(1);
    close(2);
    quorlock_client *quiet = connect_with(NULL);
    lock_once(quiet, "c:streams");
    OK(quorlock_queue_new(NULL, NULL, &queue));
    int taken = 0;
    for (int stream = 0; stream < 3; stream++) {
        taken += fcntl(stream, F_GETFD) != -1;
    }
    dup2(out, 1);
    CHECK(taken == 0);
    lock_once(quiet, "c:streams");
    OK(quorlock_client_free(quiet));
}

/* A program closes a number twice, and by then it is what the library's thread sleeps on. */
static void one_part(void) {
    quorlock_guard *guard;
    client = connect_with(NULL);
    lock_once(client, "c:one:before");
    sleep_ms(500);
    for (int descriptor = 3; descriptor < DESCRIPTORS; descriptor++) {
        char path[64], what[64] = "";
        snprintf(path, sizeof path, "/proc/self/fd/%d", descriptor);
        if (readlink(path, what, sizeof what - 1) > 0 && strstr(what, "eventpoll") != NULL) {
            close(descriptor);
        }
    }
    int64_t closed = now_ms();
    if (quorlock_mutex_acquire(client, "c:one:next", NULL, &guard) == QUORLOCK_OK) {
        OK(quorlock_guard_free(guard));
    }
    /* Whatever comes of it: the first call may have had its answer without the thread. */
    quorlock_client_close(client, 1000, NULL);
    CHECK(now_ms() - closed < 20000);
    client = connect_with(NULL);
    lock_once(client, "c:one:fresh");
    OK(quorlock_client_free(client));
}

static void a_program_closes_one_descriptor_too_many(void) {
    in_child(one_part);
}

static void closed_standard_streams_stay_closed(void) {
    in_child(streams_part);
}

static volatile int born, born_open;

/* Sees every thread of the library begin. */
int pthread_create(pthread_t *thread, const pthread_attr_t *attributes, void *(*body)(void *), void *given) {
    int (*real)(pthread_t *, const pthread_attr_t *, void *(*)(void *), void *);
    *(void **)&real = dlsym(RTLD_NEXT, "pthread_create");
    sigset_t blocked;
    pthread_sigmask(SIG_BLOCK, NULL, &blocked);
    born++;
    born_open += !sigismember(&blocked, SIGTERM) || !sigismember(&blocked, SIGCHLD) ||
                 !sigismember(&blocked, SIGUSR1) || !sigismember(&blocked, SIGALRM);
    return real(thread, attributes, body, given);
}

static void signals_part(void) {
    sigset_t own, after;
    sigemptyset(&own);
    sigaddset(&own, SIGUSR2);
    pthread_sigmask(SIG_SETMASK, &own, NULL);
    born = born_open = 0;
    quorlock_client *fresh = connect_with(NULL);
    lock_once(fresh, "c:signals");
    CHECK(born > 0 && born_open == 0);
    pthread_sigmask(SIG_SETMASK, NULL, &after);
    CHECK(sigismember(&after, SIGUSR2) && !sigismember(&after, SIGTERM) && !sigismember(&after, SIGUSR1));
    OK(quorlock_client_free(fresh));
}

static void threads_of_the_library_are_born_without_signals(void) {
    in_child(signals_part);
}

int main(int argc, char **argv) {
    static const test tests[] = {
        TEST(a_daemon_closes_what_it_inherited),
        TEST(a_program_closes_all_descriptors_in_place),
        TEST(the_holder_hears_that_its_lock_went_with_the_descriptors),
        TEST(a_program_closes_one_descriptor_too_many),
        TEST(a_queue_survives_a_fork_and_closed_descriptors),
        TEST(closed_standard_streams_stay_closed),
        TEST(threads_of_the_library_are_born_without_signals),
    };
    return RUN(tests);
}
