/* One member of a consumer group, controlled through standard input; ../README.md has the commands. */
#define _DEFAULT_SOURCE /* strsep */
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <quorate.h>

enum { RECORDS_MAX = 65536, TOPICS_MAX = 64, LINE_BYTES_MAX = 4096 };

static quorate_consumer_t *member;
/* Each batch has one record. The index is the record's id. */
static quorate_batch_t *batches[RECORDS_MAX];
static size_t taken;

static void fail(const char *why) {
  fprintf(stderr, "%s\n", why);
  exit(1);
}

static void check(quorate_status_t status) {
  if (status != QUORATE_OK) {
    fail(quorate_last_error());
  }
}

static const char *field(char **rest) {
  const char *found = strsep(rest, "\t");
  if (found == NULL) {
    fail("a field is missing");
  }
  return found;
}

static void print_bytes(char before, const void *bytes, size_t len) {
  printf("%c%.*s", before, (int)len, len == 0 ? "" : (const char *)bytes);
}

static void join(quorate_client_t *client, int argc, char **argv) {
  quorate_config_t *config = quorate_config_new();
  const char *topics[TOPICS_MAX];
  size_t count = 0;
  for (char *rest = argv[2]; rest != NULL && count < TOPICS_MAX;) {
    topics[count++] = strsep(&rest, ",");
  }
  for (int i = 3; i < argc; i++) {
    char name[128], *value = argv[i];
    snprintf(name, sizeof name, "group.%s", strsep(&value, "="));
    check(quorate_config_set(config, name, value));
  }
  check(quorate_group_join(client, argv[1], topics, count, config, &member));
  quorate_config_free(config);
  if (getenv("CONFORMANCE_NOTICES") != NULL) {
    check(quorate_consumer_enable_notices(member));
  }
}

static void print_notice(const quorate_notice_t *notice) {
  const char *change = notice->change == QUORATE_PARTITION_ASSIGNED  ? "assigned"
                       : notice->change == QUORATE_PARTITION_REVOKED ? "revoked"
                                                                     : "lost";
  printf("%s\t%s/%" PRIu32 "\n", change, notice->topic, notice->partition);
}

/* Notices come the same way as records. */
static void take(int32_t wait_ms) {
  if (taken == RECORDS_MAX) {
    fail("too many records");
  }
  quorate_status_t status = quorate_consumer_next(member, 1, wait_ms, &batches[taken]);
  if (status == QUORATE_E_WAIT_TIMEOUT || status == QUORATE_E_WOULD_BLOCK) {
    puts("none");
    return;
  }
  check(status);
  const quorate_notice_t *notice = quorate_batch_notice(batches[taken]);
  if (notice != NULL) {
    print_notice(notice);
    quorate_batch_free(batches[taken]);
    return;
  }
  const quorate_record_t *record = quorate_batch_at(batches[taken], 0);
  printf("record\t%zu\t%s\t%" PRIu32 "\t%" PRIu64 "\t%" PRIu32, taken++, record->topic,
         record->partition, record->offset, record->attempt);
  print_bytes('\t', record->key, record->key_len);
  print_bytes('\t', record->payload, record->payload_len);
  for (size_t i = 0; i < record->headers_len; i++) {
    printf("\t%s", record->headers[i].name);
    print_bytes('=', record->headers[i].value, record->headers[i].value_len);
  }
  puts("");
}

static quorate_status_t answer(const char *name, char *rest) {
  size_t id = strtoul(field(&rest), NULL, 10);
  if (id >= taken || batches[id] == NULL) {
    fail("no such record");
  }
  quorate_batch_t *batch = batches[id];
  if (strcmp(name, "extend") == 0) {
    return quorate_batch_extend_at(batch, 0);
  }
  const char *delay = field(&rest), *reason = field(&rest);
  int64_t delay_ms = *delay == '\0' ? -1 : atoll(delay);
  quorate_status_t status = QUORATE_OK;
  if (strcmp(name, "ack") == 0) {
    status = quorate_batch_ack_at(batch, 0);
  } else if (strcmp(name, "ack_wait") == 0) {
    status = quorate_batch_ack_wait(batch, -1);
  } else if (strcmp(name, "nack") == 0) {
    status = *reason == '\0' ? quorate_batch_nack_at(batch, 0, delay_ms)
                             : quorate_batch_nack_because_at(batch, 0, reason, delay_ms);
  } else if (strcmp(name, "reject") == 0) {
    status = quorate_batch_reject_at(batch, 0, reason);
  } else if (strcmp(name, "drop") != 0) {
    fail("unknown command");
  }
  if (status != QUORATE_E_STALE_GENERATION) {
    check(status);
  }
  quorate_batch_free(batch);
  batches[id] = NULL;
  return status;
}

int main(int argc, char **argv) {
  quorate_client_t *client;
  quorate_status_t (*end)(quorate_consumer_t *, int32_t) = quorate_consumer_close;
  char line[LINE_BYTES_MAX];
  if (argc < 3) {
    fail("usage: driver GROUP TOPIC[,TOPIC]... [SETTING=VALUE]...");
  }
  setvbuf(stdout, NULL, _IOLBF, 0);
  check(quorate_connect(NULL, -1, &client));
  join(client, argc, argv);
  puts("ok");
  while (fgets(line, sizeof line, stdin) != NULL) {
    char *rest = line;
    line[strcspn(line, "\n")] = '\0';
    const char *command = field(&rest);
    if (strcmp(command, "close") == 0) {
      break;
    } else if (strcmp(command, "leave") == 0) {
      end = quorate_consumer_leave;
      break;
    } else if (strcmp(command, "raise") == 0) {
      fail("the handler has failed");
    } else if (strcmp(command, "take") == 0 || strcmp(command, "notice") == 0) {
      take(atoi(field(&rest)));
    } else if (strcmp(command, "commit") == 0) {
      check(quorate_consumer_commit(member, -1));
      puts("ok");
    } else {
      quorate_status_t status = answer(command, rest);
      if (status != QUORATE_E_STALE_GENERATION) {
        check(status);
      }
      puts(status == QUORATE_OK ? "ok" : "lost");
    }
  }
  check(end(member, 5000));
  check(quorate_close(client, 5000, NULL));
  return 0;
}
