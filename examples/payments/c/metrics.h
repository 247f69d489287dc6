/* Serves the process's metrics to Prometheus. */

#ifndef METRICS_H
#define METRICS_H

/* Enables metrics, and serves them on a free loopback port from a new thread. Call it before
 * creating a client. Returns the port, or -1 on failure. */
int metrics_serve(void);

#endif
