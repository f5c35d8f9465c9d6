/* One object of each kind that has a background task, controlled through standard input;
 * ../README.md has the commands. */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <quorate.h>

enum { WAIT_MS = 30000 };

static const char *prefix;
static quorate_client_t *client;
static quorate_table_t *table;
static quorate_requester_t *requester;
static quorate_consumer_t *subscription, *group;
static quorate_producer_t *producer;
static quorate_spool_t *spool;

static void check(quorate_status_t status) {
  if (status != QUORATE_OK) {
    fprintf(stderr, "%s\n", quorate_last_error());
    exit(1);
  }
}

/* Valid until the next call. */
static const char *topic(const char *object) {
  static char name[128];
  snprintf(name, sizeof name, "%s%s", prefix, object);
  return name;
}

static quorate_status_t call(const char *object, const char *value, quorate_batch_t **records) {
  quorate_message_t message = QUORATE_MESSAGE_INIT;
  quorate_delivery_t report;
  quorate_status_t status;
  message.payload = value;
  message.payload_len = strlen(value);
  if (strcmp(object, "client") == 0) {
    return quorate_ping(client, WAIT_MS);
  } else if (strcmp(object, "table") == 0) {
    return quorate_table_get(table, "key", 3, records);
  } else if (strcmp(object, "requester") == 0) {
    return quorate_request(requester, topic(object), &message, WAIT_MS, records);
  } else if (strcmp(object, "subscription") == 0) {
    return quorate_consumer_next(subscription, 1, -1, records);
  } else if (strcmp(object, "group") == 0) {
    return quorate_consumer_next(group, 1, -1, records);
  } else if (strcmp(object, "producer") == 0) {
    status = quorate_producer_send(producer, &message, &report, WAIT_MS);
    if (status != QUORATE_OK) {
      return status;
    }
    ptrdiff_t count = quorate_producer_poll(producer, &report, 1, -1);
    return count == 1 ? report.status : (quorate_status_t)count;
  }
  status = quorate_spool_send(spool, &message, 1, WAIT_MS, NULL);
  return status == QUORATE_OK ? quorate_spool_drain(spool, WAIT_MS) : status;
}

int main(int argc, char **argv) {
  char object[32], value[32];
  if (argc != 3) {
    return 2;
  }
  prefix = argv[2];
  setvbuf(stdout, NULL, _IOLBF, 0);
  check(quorate_connect(NULL, -1, &client));
  check(quorate_table_open(client, topic("table"), -1, &table));
  check(quorate_requester_open(client, topic("requester"), &requester));
  check(quorate_subscribe(client, topic("subscription"), NULL, &subscription));
  const char *jobs = topic("group");
  check(quorate_group_join(client, prefix, &jobs, 1, NULL, &group));
  check(quorate_producer_open(client, topic("producer"), NULL, &producer));
  check(quorate_spool_open(NULL, argv[1], topic("spool"), &spool));
  puts("ok");
  while (scanf("%31s %31s", object, value) == 2) {
    quorate_batch_t *records = NULL;
    quorate_status_t status = call(object, value, &records);
    if (status < 0) {
      printf("QRT-%04X\n", (unsigned)-status);
    } else if (status == QUORATE_OK && records == NULL) {
      puts(value);
    } else if (status == QUORATE_END || quorate_batch_len(records) == 0) {
      puts("none");
    } else {
      const quorate_record_t *record = quorate_batch_at(records, 0);
      printf("%.*s\n", (int)record->payload_len, (const char *)record->payload);
      if (strcmp(object, "group") == 0) {
        check(quorate_batch_ack(records));
      }
    }
    quorate_batch_free(records);
  }
  return 0;
}
