/* Cancels a thread at exit. With -fexceptions and glibc, this aborts a program whose static unwinder is not initialized. */
#include <assert.h>
#include <pthread.h>
#include <unistd.h>

static void clean_up(void *is_cleaned_up) { *(int *)is_cleaned_up = 1; }

static void *wait_until_cancelled(void *is_cleaned_up) {
    pthread_cleanup_push(clean_up, is_cleaned_up);
    pause();
    pthread_cleanup_pop(0);
    return NULL;
}

__attribute__((destructor)) static void cancel_a_thread(void) {
    pthread_t thread;
    int is_cleaned_up = 0;
    pthread_create(&thread, NULL, wait_until_cancelled, &is_cleaned_up);
    pthread_cancel(thread);
    pthread_join(thread, NULL);
    assert(is_cleaned_up);
}
