/*
 * A device that records numbered readings, whether or not it has a network.
 *
 *   device DIR TOPIC COUNT [PER_FLUSH]
 *
 * Kill it or cut its power at any time, and start it again: it continues with the first reading
 * that the spool in DIR does not have, and the topic gets readings 0 to COUNT - 1 once each.
 * Connects with the current context of the `quorate` command, or with QUORATE_CLIENT__SERVERS and
 * other environment variables. Exits with status 0 if all readings are forwarded, and with 3 if
 * some still wait in the spool.
 */
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#include <quorate.h>

enum { PER_FLUSH_MAX = 256, SENSORS = 16, DRAIN_MS = 30000 };

static int fail(const char *what) {
  fprintf(stderr, "device: %s: %s\n", what, quorate_last_error());
  return 1;
}

/* Records `count` readings from number `next` on. They are on the disk when this returns. */
static quorate_status_t record(quorate_spool_t *spool, uint64_t next, size_t count) {
  static char values[PER_FLUSH_MAX][24], keys[PER_FLUSH_MAX][16];
  static quorate_message_t messages[PER_FLUSH_MAX];
  size_t i;
  for (i = 0; i < count; i++) {
    quorate_message_t message = QUORATE_MESSAGE_INIT;
    unsigned sensor = (unsigned)((next + i) % SENSORS);
    message.payload = values[i];
    message.payload_len = (size_t)snprintf(values[i], sizeof values[i], "%" PRIu64, next + i);
    /* The readings of one sensor keep their order. */
    message.key = keys[i];
    message.key_len = (size_t)snprintf(keys[i], sizeof keys[i], "sensor-%u", sensor);
    messages[i] = message;
  }
  return quorate_spool_send(spool, messages, count, -1, NULL);
}

static int run(quorate_spool_t *spool, uint64_t total, size_t per_flush) {
  uint64_t next = 0;
  char *status = NULL;
  int drained;
  /* Sending nothing returns how many messages the spool has accepted so far. */
  if (quorate_spool_send(spool, NULL, 0, 0, &next) != QUORATE_OK) {
    return fail("resume");
  }
  while (next < total) {
    size_t count = total - next < per_flush ? (size_t)(total - next) : per_flush;
    if (record(spool, next, count) != QUORATE_OK) {
      return fail("send");
    }
    next += count;
  }
  drained = quorate_spool_drain(spool, DRAIN_MS) == QUORATE_OK;
  if (!drained) {
    fail("drain");
  }
  if (quorate_spool_status(spool, &status) != QUORATE_OK) {
    return fail("status");
  }
  puts(status);
  quorate_string_free(status);
  return drained ? 0 : 3;
}

int main(int argc, char **argv) {
  quorate_spool_t *spool = NULL;
  size_t per_flush = argc > 4 ? (size_t)strtoul(argv[4], NULL, 10) : 1;
  int status;
  if (argc < 4 || per_flush < 1 || per_flush > PER_FLUSH_MAX) {
    fprintf(stderr, "usage: %s DIR TOPIC COUNT [PER_FLUSH, 1 to %d]\n", argv[0], PER_FLUSH_MAX);
    return 2;
  }
  if (quorate_spool_open(NULL, argv[1], argv[2], &spool) != QUORATE_OK) {
    return fail("open");
  }
  status = run(spool, strtoull(argv[3], NULL, 10), per_flush);
  return quorate_spool_close(spool) == QUORATE_OK ? status : fail("close");
}
