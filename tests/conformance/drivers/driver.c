/* One member of a consumer group, controlled through standard input; ../README.md has the
 * commands. */
#define _DEFAULT_SOURCE /* strsep */
#include <inttypes.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <quorate.h>

#include "fields.h"

enum { RECORDS_MAX = 65536, TOPICS_MAX = 64, LINE_BYTES_MAX = 4096, ATOMIC_MAX = 8, FLUSHES = 4 };

static quorate_consumer_t *member;
/* The batch of each record without an answer, and its index there, by the record's id. */
static quorate_batch_t *batches[RECORDS_MAX];
static size_t indexes[RECORDS_MAX];
static size_t taken;

static void check(quorate_status_t status) {
  if (status != QUORATE_OK) {
    fail(quorate_last_error());
  }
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

static void keep(quorate_batch_t *batch, size_t index) {
  if (taken == RECORDS_MAX) {
    fail("too many records");
  }
  batches[taken] = batch;
  indexes[taken] = index;
  const quorate_record_t *record = quorate_batch_at(batch, index);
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

/* Notices come the same way as records. */
static void take(int32_t wait_ms) {
  quorate_batch_t *batch;
  quorate_status_t status = quorate_consumer_next(member, 1, wait_ms, &batch);
  if (status == QUORATE_E_WAIT_TIMEOUT || status == QUORATE_E_WOULD_BLOCK) {
    puts("none");
    return;
  }
  check(status);
  const quorate_notice_t *notice = quorate_batch_notice(batch);
  if (notice != NULL) {
    print_notice(notice);
    quorate_batch_free(batch);
    return;
  }
  keep(batch, 0);
}

static void take_batch(char *rest) {
  size_t most = strtoul(field(&rest), NULL, 10);
  int32_t wait_ms = atoi(field(&rest));
  quorate_batch_t *batch;
  quorate_status_t status = wait_ms == 0 ? quorate_consumer_fetch(member, most, -1, &batch)
                                         : quorate_consumer_next(member, most, wait_ms, &batch);
  if (status != QUORATE_END) {
    check(status);
  }
  size_t count = status == QUORATE_END ? 0 : quorate_batch_len(batch);
  printf("batch\t%zu\n", count);
  for (size_t index = 0; index < count; index++) {
    keep(batch, index);
  }
}

/* Frees the batch of a record with its last answer. Its records have consecutive ids. */
static void forget(size_t id) {
  quorate_batch_t *batch = batches[id];
  batches[id] = NULL;
  for (size_t index = 0; index < quorate_batch_len(batch); index++) {
    if (batches[id - indexes[id] + index] != NULL) {
      return;
    }
  }
  quorate_batch_free(batch);
}

static quorate_status_t answer(const char *name, char *rest) {
  size_t id = strtoul(field(&rest), NULL, 10);
  if (id >= taken || batches[id] == NULL) {
    fail("no such record");
  }
  quorate_batch_t *batch = batches[id];
  size_t index = indexes[id];
  if (strcmp(name, "extend") == 0) {
    return quorate_batch_extend_at(batch, index);
  }
  const char *delay = field(&rest), *reason = field(&rest);
  int64_t delay_ms = *delay == '\0' ? -1 : atoll(delay);
  quorate_status_t status = QUORATE_OK;
  if (strcmp(name, "ack") == 0) {
    status = quorate_batch_ack_at(batch, index);
  } else if (strcmp(name, "ack_wait") == 0) {
    status = quorate_batch_ack_wait_at(batch, index, -1);
  } else if (strcmp(name, "nack") == 0) {
    status = *reason == '\0' ? quorate_batch_nack_at(batch, index, delay_ms)
                             : quorate_batch_nack_because_at(batch, index, reason, delay_ms);
  } else if (strcmp(name, "reject") == 0) {
    status = quorate_batch_reject_at(batch, index, reason);
  } else if (strcmp(name, "drop") != 0) {
    fail("unknown command");
  }
  if (status != QUORATE_E_STALE_GENERATION) {
    check(status);
  }
  forget(id);
  return status;
}

static void print_result_id(size_t id) {
  uint8_t bytes[16];
  if (id >= taken || batches[id] == NULL) {
    fail("no such record");
  }
  check(quorate_batch_result_id_at(batches[id], indexes[id], 0, bytes));
  for (size_t i = 0; i < sizeof bytes; i++) {
    printf("%02x", (unsigned)bytes[i]);
  }
  puts("");
}

static void publish_atomic(quorate_client_t *client, char *rest) {
  const char *topic = field(&rest), *letters = field(&rest), *end = field(&rest);
  int has_ids = *field(&rest) != '\0';
  quorate_message_t messages[ATOMIC_MAX];
  uint8_t ids[ATOMIC_MAX][16];
  size_t count = strlen(letters);
  if (count == 0 || count > ATOMIC_MAX) {
    fail("a wrong number of messages");
  }
  for (size_t i = 0; i < count; i++) {
    quorate_message_t message = QUORATE_MESSAGE_INIT;
    memset(ids[i], letters[i], sizeof ids[i]);
    message.payload = &letters[i];
    message.payload_len = 1;
    message.id = has_ids ? ids[i] : NULL;
    messages[i] = message;
  }
  uint64_t offset = *end == '\0' ? QUORATE_ANY_END : strtoull(end, NULL, 10);
  quorate_producer_t *producer;
  check(quorate_producer_open(client, topic, NULL, &producer));
  quorate_status_t status =
      quorate_producer_publish_atomic(producer, messages, count, offset, -1, NULL);
  check(quorate_producer_close(producer, 5000, NULL));
  if (status == QUORATE_OK) {
    puts("ok");
  } else {
    printf("QRT-%04X\n", (unsigned)-status);
  }
}

static int senders, succeeded;

/* Lets a message expire, and flushes after the next thread has done both. */
static void *flush_in_thread(void *producer) {
  quorate_message_t message = QUORATE_MESSAGE_INIT;
  quorate_delivery_t report;
  pthread_t next;
  message.payload = "expires";
  message.payload_len = strlen("expires");
  check(quorate_producer_send(producer, &message, &report, -1));
  if (quorate_producer_poll(producer, &report, 1, -1) != 1 || report.status == QUORATE_OK) {
    fail("the message has not expired");
  }
  if (++senders < FLUSHES && (pthread_create(&next, NULL, flush_in_thread, producer) != 0 ||
                              pthread_join(next, NULL) != 0)) {
    fail("a thread does not run");
  }
  succeeded += quorate_producer_flush(producer, -1) == QUORATE_OK;
  check(quorate_producer_flush(producer, -1));
  return NULL;
}

static void flush(quorate_client_t *client, const char *topic) {
  quorate_config_t *config = quorate_config_new();
  quorate_producer_t *producer;
  check(quorate_config_set(config, "producer.linger_us", "3600000000"));
  check(quorate_config_set(config, "producer.delivery_timeout_ms", "50"));
  check(quorate_producer_open(client, topic, config, &producer));
  quorate_config_free(config);
  senders = succeeded = 0;
  flush_in_thread(producer);
  check(quorate_producer_close(producer, 5000, NULL));
  printf("%d\n", succeeded);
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
    } else if (strcmp(command, "close_client") == 0) {
      check(quorate_close(client, 20000, NULL));
      return 0;
    } else if (strcmp(command, "result_id") == 0) {
      print_result_id(strtoul(field(&rest), NULL, 10));
    } else if (strcmp(command, "atomic") == 0) {
      publish_atomic(client, rest);
    } else if (strcmp(command, "flush") == 0) {
      flush(client, field(&rest));
    } else if (strcmp(command, "raise") == 0) {
      fail("the handler has failed");
    } else if (strcmp(command, "take") == 0 || strcmp(command, "notice") == 0) {
      take(atoi(field(&rest)));
    } else if (strcmp(command, "batch") == 0) {
      take_batch(rest);
    } else if (strcmp(command, "stop") == 0) {
      /* The program only asks for no further record. */
      puts("ok");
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
