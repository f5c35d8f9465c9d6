// The driver of the C library. Each operation returns how many of its results are correct.

#include <quorate.h>
#include <stdatomic.h>
#include <stdbool.h>
#include <string.h>

#include "task.h"

#define LENGTH(array) (sizeof(array) / sizeof((array)[0]))

enum {
  // The script that has started the driver limits its time.
  NO_TIMEOUT = -1,
  ATOMIC_MESSAGES = 10,
  BATCH_MESSAGES = 100,
  // A prime, so that its multiples visit all keys out of order.
  KEY_STRIDE = 7919,
  // Enough for a short prefix and any number.
  NAME_BYTES = 32,
  ID_BYTES = 16,
};

static const quorate_header_t HEADERS[] = {
    {"type", "order.paid", 10}, {"tenant", "north", 5}, {"schema", "7", 1}, {"source", "shop", 4}};

static void check(quorate_status_t status) {
  if (status < 0) fail("a call of the library has failed", quorate_last_error());
}

static quorate_message_t message_of(const task_t *task, size_t number) {
  quorate_message_t message = QUORATE_MESSAGE_INIT;
  message.payload = payload_of(task, number);
  message.payload_len = task->size;
  return message;
}

// Writes at most `most` messages, from the number `first` on. Returns how many it has written.
static size_t fill(const task_t *task, size_t first, quorate_message_t *messages, size_t most) {
  const size_t length = task->count - first < most ? task->count - first : most;
  for (size_t index = 0; index < length; index++) messages[index] = message_of(task, first + index);
  return length;
}

static size_t publish(quorate_client_t *client, const task_t *task) {
  size_t correct = 0;
  for (size_t number = 0; number < task->count; number++) {
    const quorate_message_t message = message_of(task, number);
    quorate_delivery_t receipt;
    check(quorate_publish(client, task->topic, &message, NO_TIMEOUT, &receipt));
    correct += receipt.offset == number;
  }
  return correct;
}

static size_t conditional(quorate_client_t *client, const task_t *task) {
  size_t correct = 0;
  for (size_t number = 0; number < task->count; number++) {
    const quorate_message_t message = message_of(task, number);
    quorate_delivery_t receipt;
    check(quorate_publish_at(client, task->topic, &message, number, NO_TIMEOUT, &receipt));
    correct += receipt.offset == number;
  }
  return correct;
}

static quorate_producer_t *open_producer(quorate_client_t *client, const task_t *task) {
  quorate_producer_t *producer;
  check(quorate_producer_open(client, task->topic, NULL, &producer));
  return producer;
}

// Returns how many messages the brokers have acknowledged.
static size_t close_producer(quorate_client_t *client, quorate_producer_t *producer) {
  check(quorate_producer_flush(producer, NO_TIMEOUT));
  check(quorate_producer_close(producer, NO_TIMEOUT, NULL));

  quorate_stats_t stats = QUORATE_STATS_INIT;
  check(quorate_client_stats(client, &stats));
  return stats.messages_acked;
}

static size_t send_plain(quorate_client_t *client, const task_t *task) {
  quorate_producer_t *producer = open_producer(client, task);
  for (size_t number = 0; number < task->count; number++) {
    const quorate_message_t message = message_of(task, number);
    check(quorate_producer_send(producer, &message, NULL, NO_TIMEOUT));
  }
  return close_producer(client, producer);
}

static size_t send_headers(quorate_client_t *client, const task_t *task) {
  quorate_producer_t *producer = open_producer(client, task);
  for (size_t number = 0; number < task->count; number++) {
    quorate_message_t message = message_of(task, number);
    message.headers = HEADERS;
    message.headers_len = LENGTH(HEADERS);
    check(quorate_producer_send(producer, &message, NULL, NO_TIMEOUT));
  }
  return close_producer(client, producer);
}

static size_t send_ids(quorate_client_t *client, const task_t *task) {
  quorate_producer_t *producer = open_producer(client, task);
  for (size_t number = 0; number < task->count; number++) {
    char name[NAME_BYTES];
    const int name_len = snprintf(name, sizeof name, "order-%zu", number);
    uint8_t id[ID_BYTES];
    check(quorate_message_id(name, (size_t)name_len, id));

    quorate_message_t message = message_of(task, number);
    message.id = id;
    check(quorate_producer_send(producer, &message, NULL, NO_TIMEOUT));
  }
  return close_producer(client, producer);
}

static void count_receipts(const quorate_delivery_t *reports, size_t length, void *receipts) {
  size_t stored = 0;
  for (size_t index = 0; index < length; index++) stored += reports[index].status == QUORATE_OK;
  atomic_fetch_add((atomic_size_t *)receipts, stored);
}

static size_t send_callback(quorate_client_t *client, const task_t *task) {
  atomic_size_t receipts = 0;
  quorate_producer_t *producer = open_producer(client, task);
  check(quorate_producer_set_callback(producer, count_receipts, &receipts));

  for (size_t number = 0; number < task->count; number++) {
    const quorate_message_t message = message_of(task, number);
    // Only a message with user data is reported.
    check(quorate_producer_send(producer, &message, &receipts, NO_TIMEOUT));
  }
  close_producer(client, producer);
  return receipts;
}

static size_t send_batch(quorate_client_t *client, const task_t *task) {
  quorate_producer_t *producer = open_producer(client, task);
  for (size_t first = 0; first < task->count; first += BATCH_MESSAGES) {
    quorate_message_t messages[BATCH_MESSAGES];
    const size_t length = fill(task, first, messages, LENGTH(messages));
    check(quorate_producer_send_batch(producer, messages, length, NULL, NULL, NO_TIMEOUT));
  }
  return close_producer(client, producer);
}

static size_t atomic(quorate_client_t *client, const task_t *task) {
  quorate_producer_t *producer = open_producer(client, task);
  for (size_t first = 0; first < task->count; first += ATOMIC_MESSAGES) {
    quorate_message_t messages[ATOMIC_MESSAGES];
    const size_t length = fill(task, first, messages, LENGTH(messages));
    check(quorate_producer_publish_atomic(producer, messages, length, QUORATE_ANY_END, NO_TIMEOUT,
                                          NULL));
  }
  return close_producer(client, producer);
}

static size_t spool(quorate_client_t *client, const task_t *task) {
  // A spool has its own client.
  (void)client;
  quorate_spool_t *files;
  check(quorate_spool_open(NULL, task->spool, task->topic, &files));

  size_t written = 0;
  while (written < task->count) {
    quorate_message_t messages[BATCH_MESSAGES];
    const size_t length = fill(task, written, messages, LENGTH(messages));
    check(quorate_spool_send(files, messages, length, NO_TIMEOUT, NULL));
    written += length;
  }

  check(quorate_spool_drain(files, NO_TIMEOUT));
  check(quorate_spool_close(files));
  return written;
}

static size_t get(quorate_client_t *client, const task_t *task) {
  size_t correct = 0;
  for (size_t number = 0; number < task->count; number++) {
    char key[NAME_BYTES];
    const int key_len = snprintf(key, sizeof key, "key-%zu", number * KEY_STRIDE % task->count);
    quorate_batch_t *batch;
    check(quorate_get(client, task->topic, key, (size_t)key_len, NO_TIMEOUT, &batch));

    const quorate_record_t *record = quorate_batch_at(batch, 0);
    correct += record != NULL && record->payload_len == task->size;
    quorate_batch_free(batch);
  }
  return correct;
}

static quorate_config_t *option(const char *key, const char *value) {
  quorate_config_t *options = quorate_config_new();
  check(quorate_config_set(options, key, value));
  return options;
}

static quorate_consumer_t *subscribe(quorate_client_t *client, const task_t *task) {
  quorate_config_t *options = option("subscribe.from", "earliest");
  quorate_consumer_t *consumer;
  check(quorate_subscribe(client, task->topic, options, &consumer));
  quorate_config_free(options);
  return consumer;
}

static quorate_consumer_t *join(quorate_client_t *client, const task_t *task, const char *order) {
  quorate_config_t *options = option("group.order", order);
  quorate_consumer_t *consumer;
  check(quorate_group_join(client, task->topic, &task->topic, 1, options, &consumer));
  quorate_config_free(options);
  return consumer;
}

// Does the work for one record of a batch. Returns whether the record is correct.
typedef bool handler_t(quorate_batch_t *batch, size_t index, void *state);

// Takes the records of the task, and closes the consumer.
static size_t consume(quorate_consumer_t *consumer, const task_t *task, handler_t *handle,
                      void *state) {
  size_t correct = 0;
  for (size_t taken = 0; taken < task->count;) {
    quorate_batch_t *batch;
    check(quorate_consumer_next(consumer, BATCH_MESSAGES, NO_TIMEOUT, &batch));

    const size_t length = quorate_batch_len(batch);
    for (size_t index = 0; index < length; index++) {
      const bool has_payload = quorate_batch_at(batch, index)->payload_len == task->size;
      correct += has_payload && (handle == NULL || handle(batch, index, state));
    }
    taken += length;
    quorate_batch_free(batch);
  }

  check(quorate_consumer_close(consumer, NO_TIMEOUT));
  return correct;
}

static bool has_tenant(quorate_batch_t *batch, size_t index, void *state) {
  (void)state;
  const quorate_record_t *record = quorate_batch_at(batch, index);
  for (size_t number = 0; number < record->headers_len; number++) {
    const quorate_header_t *header = &record->headers[number];
    if (strcmp(header->name, "tenant") == 0) return header->value_len == strlen("north");
  }
  return false;
}

static bool advance_position(quorate_batch_t *batch, size_t index, void *state) {
  char **position = state;
  char *advanced;
  check(quorate_position_advance(*position, batch, index, &advanced));
  quorate_string_free(*position);
  *position = advanced;
  return true;
}

static bool acknowledge(quorate_batch_t *batch, size_t index, void *state) {
  (void)state;
  check(quorate_batch_ack_at(batch, index));
  return true;
}

static size_t read_plain(quorate_client_t *client, const task_t *task) {
  return consume(subscribe(client, task), task, NULL, NULL);
}

static size_t read_headers(quorate_client_t *client, const task_t *task) {
  return consume(subscribe(client, task), task, has_tenant, NULL);
}

static size_t read_positions(quorate_client_t *client, const task_t *task) {
  quorate_consumer_t *consumer = subscribe(client, task);
  char *position;
  check(quorate_consumer_position(consumer, &position));

  const size_t correct = consume(consumer, task, advance_position, &position);
  quorate_string_free(position);
  return correct;
}

static size_t group(quorate_client_t *client, const task_t *task) {
  return consume(join(client, task, "partition"), task, acknowledge, NULL);
}

static size_t queue(quorate_client_t *client, const task_t *task) {
  return consume(join(client, task, "none"), task, acknowledge, NULL);
}

typedef size_t operation_t(quorate_client_t *client, const task_t *task);

static const struct {
  const char *name;
  operation_t *run;
} OPERATIONS[] = {
    {"publish", publish},
    {"conditional", conditional},
    {"send", send_plain},
    {"send-headers", send_headers},
    {"send-ids", send_ids},
    {"send-callback", send_callback},
    {"send-batch", send_batch},
    {"atomic", atomic},
    {"spool", spool},
    {"get", get},
    {"read", read_plain},
    {"read-headers", read_headers},
    {"read-positions", read_positions},
    {"group", group},
    {"queue", queue},
};

static operation_t *operation_named(const char *name) {
  for (size_t index = 0; index < LENGTH(OPERATIONS); index++) {
    if (strcmp(OPERATIONS[index].name, name) == 0) return OPERATIONS[index].run;
  }
  fail("there is no such operation", name);
  return NULL;
}

int main(int argc, char **argv) {
  const task_t task = task_from_arguments(argc, argv);
  operation_t *run = operation_named(task.operation);
  quorate_client_t *client;
  check(quorate_connect(NULL, NO_TIMEOUT, &client));

  mark();
  check_count(&task, run(client, &task));
  mark();

  check(quorate_close(client, NO_TIMEOUT, NULL));
  free(task.text);
  return EXIT_SUCCESS;
}
