/* Splits the lines that a driver in C or C++ reads. `strsep` needs _DEFAULT_SOURCE. */
#ifndef FIELDS_H
#define FIELDS_H

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

static inline void fail(const char *why) {
  fprintf(stderr, "%s\n", why);
  exit(1);
}

static inline char *field_before(const char *separator, char **rest) {
  char *found = strsep(rest, separator);
  if (found == NULL) {
    fail("a field is missing");
  }
  return found;
}

static inline char *field(char **rest) { return field_before("\t", rest); }

static inline void print_bytes(char before, const void *bytes, size_t len) {
  printf("%c%.*s", before, (int)len, len == 0 ? "" : (const char *)bytes);
}

#endif
