/* Makes a program of the loop under "Consumer groups" in docs/clients/c.md. It prints each record,
 * and ends after the one whose offset is its argument. */
#include <quorate.h>
#include <stdio.h>
#include <stdlib.h>

static quorate_client_t *client;
static unsigned long long last_offset;

static int bill(const quorate_record_t *record) {
  unsigned long long offset = record->offset;
  printf("%llu %.*s\n", offset, (int)record->payload_len, (const char *)record->payload);

  /* The page's loop ends only at an error. */
  if (offset == last_offset) exit(quorate_close(client, -1, NULL) != QUORATE_OK);
  return 1;
}

static int consume(void) {
#include "fragment.inc"
  return 1;
}

int main(int argc, char **argv) {
  if (argc != 2) return 2;
  last_offset = strtoull(argv[1], NULL, 10);

  if (quorate_connect(NULL, -1, &client) == QUORATE_OK) consume();
  fprintf(stderr, "%s\n", quorate_last_error());
  return 1;
}
