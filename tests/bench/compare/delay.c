/* A TCP relay that simulates network latency on loopback: `delay direct|proxy PORT…`
 *
 * Prints one line with a listening port for each server port. Each line on stdin sets the delay in microseconds, and
 * the relay exits when stdin closes. Only replies are delayed, by the whole round trip, which needs half as many timers
 * as delaying both directions. The relay never polls: it sleeps until data arrives or a reply is due.
 *
 * With `direct`, the server sees the client's own address, as it does on a network without proxies or NAT. With `proxy`,
 * it sees another port, so Quorlock checks after each batch of acquires that the server is still the same. */
#include <arpa/inet.h>
#include <errno.h>
#include <netinet/tcp.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/resource.h>
#include <sys/timerfd.h>
#include <time.h>
#include <unistd.h>

#define SOCKETS_MAX 16384
#define NS_PER_SECOND 1000000000
#ifndef IP_LOCAL_PORT_RANGE
#define IP_LOCAL_PORT_RANGE 51
#endif

/* Data for a client. A length of 0 closes the client's socket. */
typedef struct reply {
    struct reply *next;
    int64_t due_ns;
    int client;
    size_t length;
    char data[];
} reply;

static struct {
    enum { UNUSED, LISTENER, CLIENT, SERVER } role;
    int peer; /* The other socket of a connection, or the server port of a listener. */
} sockets[SOCKETS_MAX];

/* All replies have the same delay, so the queue is ordered by due time. */
static reply *first, *last;
static int64_t delay_ns;
static int events, is_direct;

static int must(int result, const char *call) {
    if (result < 0 || result >= SOCKETS_MAX) {
        fprintf(stderr, "delay: %s failed: %s\n", call, result < 0 ? strerror(errno) : "too many sockets");
        exit(1);
    }
    return result;
}

static int64_t now_ns(void) {
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return (int64_t)now.tv_sec * NS_PER_SECOND + now.tv_nsec;
}

static struct sockaddr_in loopback(int port) {
    return (struct sockaddr_in){
        .sin_family = AF_INET, .sin_port = htons((uint16_t)port), .sin_addr.s_addr = htonl(INADDR_LOOPBACK)
    };
}

static void watch(int fd) {
    must(epoll_ctl(events, EPOLL_CTL_ADD, fd, &(struct epoll_event){ EPOLLIN, { .fd = fd } }), "epoll_ctl");
}

static void add_socket(int fd, int role, int peer) {
    must(setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &(int){ 1 }, sizeof(int)), "setsockopt");
    sockets[fd].role = role;
    sockets[fd].peer = peer;
    watch(fd);
}

static int listen_for(int server_port) {
    struct sockaddr_in address = loopback(0);
    socklen_t size = sizeof address;
    int fd = must(socket(AF_INET, SOCK_STREAM, 0), "socket");
    must(bind(fd, (struct sockaddr *)&address, size), "bind");
    must(listen(fd, SOMAXCONN), "listen");
    must(getsockname(fd, (struct sockaddr *)&address, &size), "getsockname");
    add_socket(fd, LISTENER, server_port);
    return ntohs(address.sin_port);
}

/* Connects from local_port, or from any port if it is 0. Returns -1 on failure. Unlike bind(), a port range lets two
 * sockets share a local port if their destinations differ. */
static int connect_from(uint32_t local_port, int server_port) {
    struct sockaddr_in address = loopback(server_port);
    uint32_t range = local_port << 16 | local_port;
    int fd = must(socket(AF_INET, SOCK_STREAM, 0), "socket");
    if ((range != 0 && setsockopt(fd, IPPROTO_IP, IP_LOCAL_PORT_RANGE, &range, sizeof range) < 0)
        || connect(fd, (struct sockaddr *)&address, sizeof address) < 0) {
        close(fd);
        return -1;
    }
    return fd;
}

static void accept_client(int listener) {
    struct sockaddr_in from;
    socklen_t size = sizeof from;
    int client = must(accept(listener, (struct sockaddr *)&from, &size), "accept");
    int server = connect_from(is_direct ? ntohs(from.sin_port) : 0, sockets[listener].peer);
    if (server < 0) {
        fputs("warning: one connection appears to use a proxy, because its port is in use or Linux is older than 6.3\n", stderr);
        server = must(connect_from(0, sockets[listener].peer), "connect");
    }
    add_socket(client, CLIENT, server);
    add_socket(server, SERVER, client);
}

static void enqueue(int client, const char *data, size_t length) {
    reply *added = malloc(sizeof *added + length);
    must(added == NULL ? -1 : 0, "malloc");
    *added = (reply){ NULL, now_ns() + delay_ns, client, length };
    memcpy(added->data, data, length);
    *(first == NULL ? &first : &last->next) = added;
    last = added;
}

/* Write errors are ignored, because the next read from the socket closes the connection. */
static void forward(int fd) {
    static char data[1 << 16];
    int peer = sockets[fd].peer, is_client = sockets[fd].role == CLIENT;
    ssize_t length = recv(fd, data, sizeof data, MSG_DONTWAIT);
    if (length > 0 && is_client) {
        send(peer, data, (size_t)length, MSG_NOSIGNAL);
    } else if (length > 0) {
        enqueue(peer, data, (size_t)length);
    } else if (length == 0 || errno != EAGAIN) {
        int client = is_client ? fd : peer;
        sockets[fd].role = sockets[peer].role = UNUSED;
        close(is_client ? peer : fd);
        must(epoll_ctl(events, EPOLL_CTL_DEL, client, NULL), "epoll_ctl");
        enqueue(client, data, 0);
    }
}

static void send_due_replies(int timer) {
    static int64_t armed_ns;
    while (first != NULL && first->due_ns <= now_ns()) {
        reply *due = first;
        first = due->next;
        if (due->length > 0) {
            send(due->client, due->data, due->length, MSG_NOSIGNAL);
        } else {
            close(due->client);
        }
        free(due);
    }
    /* Setting the timer also clears its expiry. A time of 0 disarms it. */
    int64_t next_ns = first == NULL ? 0 : first->due_ns;
    if (next_ns != armed_ns) {
        struct itimerspec next = { .it_value = { next_ns / NS_PER_SECOND, next_ns % NS_PER_SECOND } };
        must(timerfd_settime(timer, TFD_TIMER_ABSTIME, &next, NULL), "timerfd_settime");
        armed_ns = next_ns;
    }
}

int main(int argc, char **argv) {
    struct rlimit files;
    must(getrlimit(RLIMIT_NOFILE, &files), "getrlimit");
    files.rlim_cur = files.rlim_max;
    must(setrlimit(RLIMIT_NOFILE, &files), "setrlimit");
    events = must(epoll_create1(0), "epoll_create1");
    int timer = must(timerfd_create(CLOCK_MONOTONIC, 0), "timerfd_create");
    watch(timer);
    watch(STDIN_FILENO);
    is_direct = argc > 1 && strcmp(argv[1], "direct") == 0;
    for (int i = 2; i < argc; i++) {
        printf("%d%c", listen_for(atoi(argv[i])), i + 1 < argc ? ' ' : '\n');
    }
    for (;;) {
        struct epoll_event ready[64];
        char line[32];
        fflush(stdout);
        int count = epoll_wait(events, ready, 64, -1);
        for (int i = 0; i < count; i++) {
            int fd = ready[i].data.fd;
            if (fd == STDIN_FILENO) {
                if (fgets(line, sizeof line, stdin) == NULL) {
                    return 0;
                }
                delay_ns = atoll(line) * 1000;
                puts("0");
            } else if (sockets[fd].role == LISTENER) {
                accept_client(fd);
            } else if (sockets[fd].role != UNUSED) {
                forward(fd);
            }
        }
        send_due_replies(timer);
    }
}
