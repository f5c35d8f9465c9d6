/* One spool, controlled through standard input; ../README.md has the commands. */
#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#include <quorate.h>

enum { GROUP_MAX = 1000 };

static void answer(quorate_status_t status) {
  if (status == QUORATE_OK) {
    puts("ok");
  } else {
    printf("QRT-%04X\n", (unsigned)-status);
  }
}

static quorate_status_t send(quorate_spool_t *spool, uint64_t end, uint64_t group, uint64_t keys) {
  static char values[GROUP_MAX][24], names[GROUP_MAX][24];
  static quorate_message_t messages[GROUP_MAX];
  uint64_t next = 0;
  quorate_status_t status = quorate_spool_send(spool, NULL, 0, 0, &next);
  while (status == QUORATE_OK && next < end) {
    size_t i;
    for (i = 0; i < group && i < GROUP_MAX && next < end; i++, next++) {
      quorate_message_t message = QUORATE_MESSAGE_INIT;
      message.payload = values[i];
      message.payload_len = (size_t)snprintf(values[i], sizeof values[i], "%" PRIu64, next);
      if (keys > 0) {
        message.key = names[i];
        message.key_len = (size_t)snprintf(names[i], sizeof names[i], "%" PRIu64, next % keys);
      }
      messages[i] = message;
    }
    status = quorate_spool_send(spool, messages, i, 0, NULL);
  }
  return status;
}

int main(int argc, char **argv) {
  quorate_spool_t *spool = NULL;
  char line[200], *json = NULL;
  uint64_t end, group, keys;
  int32_t ms;
  if (argc != 3) {
    return 2;
  }
  setvbuf(stdout, NULL, _IOLBF, 0);
  answer(quorate_spool_open(NULL, argv[1], argv[2], &spool));
  while (spool != NULL && fgets(line, sizeof line, stdin) != NULL) {
    if (sscanf(line, "send %" SCNu64 " %" SCNu64 " %" SCNu64, &end, &group, &keys) == 3) {
      answer(send(spool, end, group, keys));
    } else if (sscanf(line, "drain %" SCNd32, &ms) == 1) {
      answer(quorate_spool_drain(spool, ms));
    } else if (strcmp(line, "status\n") == 0) {
      puts(quorate_spool_status(spool, &json) == QUORATE_OK ? json : quorate_last_error());
      quorate_string_free(json);
    } else {
      break;
    }
  }
  return spool == NULL || quorate_spool_close(spool) != QUORATE_OK;
}
