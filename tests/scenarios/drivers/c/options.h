/* A request's options as the library takes them. */
#ifndef OPTIONS_H
#define OPTIONS_H

#include <quorlock.h>

#include "json.h"

/* The string of a member; NULL where it is missing. `*wrong` becomes true where C cannot say it. */
const char *string_of(const json *object, const char *key, bool *wrong);
/* The strings of a list, `most` of them at most; how many there are. */
size_t strings_of(const json *object, const char *key, const char **strings, size_t most, bool *wrong);
/* The number of a member; QUORLOCK_UNSET where it is missing. A number out of bounds stays so. */
uint64_t number_of(const json *object, const char *key, bool *wrong);
/* The boolean of a member as 0 or 1; QUORLOCK_UNSET_FLAG if it is missing. */
int32_t flag_of(const json *object, const char *key, bool *wrong);

quorlock_client_options client_options(const json *given, bool *wrong);
quorlock_acquire_options acquire_options(const json *given, bool *wrong);

#endif
