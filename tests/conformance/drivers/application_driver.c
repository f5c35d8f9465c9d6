/* The application of the search in C; ../applications.md has the commands. C destroys no variable,
 * so the argument `static` changes nothing. */
#define _DEFAULT_SOURCE /* getline, strdup, strsep */

#include "application_failure.h"
#include "application_lines.h"
#include "application_member.h"

enum { MESSAGES_MAX = 4096 };

static quorate_client_t *client;
static quorate_producer_t *producer;
static char *producer_topic;
static quorate_spool_t *spool;
static quorate_requester_t *requester;
static char *reply_topic;
static quorate_consumer_t *subscription;
static member_t member;

/* The messages of the current command. */
static struct {
  size_t count;
  message_fields_t fields[MESSAGES_MAX];
  quorate_message_t messages[MESSAGES_MAX];
  uint8_t ids[MESSAGES_MAX][16];
  quorate_delivery_t receipts[MESSAGES_MAX];
} given;

static void read_messages(char *rest) {
  given.count = 0;
  do {
    if (given.count == MESSAGES_MAX) {
      fail("too many messages");
    }
    message_fields_t fields = parse_message(field(&rest));
    quorate_message_t message = QUORATE_MESSAGE_INIT;
    message.payload = fields.value;
    message.payload_len = strlen(fields.value);
    message.key = fields.key;
    message.key_len = fields.key == NULL ? 0 : strlen(fields.key);
    message.delay_us = fields.delay_ms * 1000;
    message.ttl_us = fields.ttl_ms * 1000;
    if (fields.id != NULL) {
      quorate_message_id(fields.id, strlen(fields.id), given.ids[given.count]);
      message.id = given.ids[given.count];
    }

    given.fields[given.count] = fields;
    given.messages[given.count++] = message;
  } while (rest != NULL);
}

static void replace_text(char **text, const char *by) {
  free(*text);
  *text = strdup(by);
}

/* Prints the error of a command that has failed, and returns whether it has succeeded. */
static bool passes(failure_t failure) {
  if (has_failed(&failure)) {
    print_error(failure.status, failure.outcome, failure.text);
  }
  return !has_failed(&failure);
}

static void print_result(failure_t failure) {
  if (passes(failure)) {
    puts("ok");
  }
}

/* The records get handles if they belong to a `holder`. */
static void print_records(quorate_batch_t *batch, member_t *holder) {
  fputs("records", stdout);
  for (size_t i = 0; batch != NULL && i < quorate_batch_len(batch); i++) {
    char handle[24] = "";
    if (holder != NULL) {
      snprintf(handle, sizeof handle, "%" PRIu64, hold(holder, batch, i));
    }
    print_record(handle, quorate_batch_at(batch, i), quorate_batch_origin_at(batch, i)->publisher);
  }
  puts("");
}

/* An earlier producer stays open until the client closes. */
static void open_producer(char *rest) {
  const char *topic = field(&rest);
  const char *name = field(&rest);

  quorate_config_t *config = quorate_config_new();
  quorate_producer_t *opened = NULL;
  quorate_status_t status =
      *name == '\0' ? QUORATE_OK : quorate_config_set(config, "producer.name", name);
  if (status == QUORATE_OK) {
    status = quorate_producer_open(client, topic, config, &opened);
  }
  quorate_config_free(config);

  if (status == QUORATE_OK) {
    producer = opened;
    replace_text(&producer_topic, topic);
  }
  print_result(failure_of(status));
}

static failure_t send_and_wait(const quorate_message_t *message, quorate_delivery_t *report) {
  quorate_status_t status = quorate_producer_send(producer, message, report, -1);
  if (status == QUORATE_OK) {
    status = (quorate_status_t)quorate_producer_poll(producer, report, 1, -1);
  }
  if (status < 0) {
    return failure_of(status);
  }

  failure_t failure = {.status = report->status, .outcome = report->outcome};
  snprintf(failure.text, sizeof failure.text, "%s", quorate_strerror(report->status));
  return failure;
}

/* Only the client publishes a single message with a condition. */
static void publish(char *rest) {
  read_messages(rest);
  const quorate_message_t *message = given.messages;
  uint64_t offset = given.fields[0].expected_offset;

  quorate_delivery_t receipt;
  failure_t failure;
  switch (given.fields[0].condition) {
    case EXPECT_END:
      failure =
          failure_of(quorate_publish_at(client, producer_topic, message, offset, -1, &receipt));
      break;
    case EXPECT_NEWEST:
      failure =
          failure_of(quorate_publish_after(client, producer_topic, message, offset, -1, &receipt));
      break;
    default:
      failure = send_and_wait(message, &receipt);
  }

  if (passes(failure)) {
    print_stored(&receipt);
  }
}

static void publish_atomic(char *rest) {
  read_messages(rest);
  if (given.fields[0].condition == EXPECT_NEWEST) {
    fail("an atomic batch has no condition `newest`");
  }
  uint64_t end =
      given.fields[0].condition == EXPECT_END ? given.fields[0].expected_offset : QUORATE_ANY_END;

  quorate_status_t status = quorate_producer_publish_atomic(producer, given.messages, given.count,
                                                            end, -1, given.receipts);
  if (passes(failure_of(status))) {
    print_stored(given.receipts);
  }
}

static void send_messages(char *rest) {
  read_messages(rest);

  size_t accepted = 0;
  failure_t failure = failure_of(
      quorate_producer_send_batch(producer, given.messages, given.count, NULL, &accepted, -1));
  if (accepted > 0) {
    failure.outcome = QUORATE_OUTCOME_UNKNOWN;
  }
  print_result(failure);
}

static void open_spool(char *rest) {
  const char *directory = field(&rest);
  if (spool != NULL) {
    fail("the application has a spool already");
  }
  print_result(failure_of(quorate_spool_open(NULL, directory, field(&rest), &spool)));
}

static void append(char *rest) {
  read_messages(rest);
  print_result(failure_of(quorate_spool_send(spool, given.messages, given.count, -1, NULL)));
}

static void request(char *rest) {
  const char *topic = field(&rest);
  const char *replies = field(&rest);
  int32_t timeout_ms = atoi(field(&rest));
  read_messages(rest);

  if (requester == NULL || !is(replies, reply_topic)) {
    quorate_requester_close(requester);
    replace_text(&reply_topic, replies);
    if (!passes(failure_of(quorate_requester_open(client, replies, &requester)))) {
      return;
    }
  }

  quorate_batch_t *batch;
  if (passes(failure_of(quorate_request(requester, topic, given.messages, timeout_ms, &batch)))) {
    const quorate_record_t *reply = quorate_batch_at(batch, 0);
    fputs("reply", stdout);
    print_bytes('\t', reply->payload, reply->payload_len);
    puts("");
    quorate_batch_free(batch);
  }
}

static void subscribe(char *rest) {
  const char *topics = field(&rest);
  const char *until = field(&rest);
  quorate_consumer_close(subscription, 0);
  subscription = NULL;

  quorate_config_t *config = quorate_config_new();
  quorate_status_t status = quorate_config_set(config, "subscribe.from", "earliest");
  if (status == QUORATE_OK && *until != '\0') {
    status = quorate_config_set(config, "subscribe.until", until);
  }
  if (status == QUORATE_OK) {
    status = quorate_subscribe(client, topics, config, &subscription);
  }
  quorate_config_free(config);
  print_result(failure_of(status));
}

static void next(int32_t wait_ms) {
  quorate_batch_t *batch = NULL;
  quorate_status_t status =
      quorate_consumer_next(subscription, SUBSCRIPTION_RECORDS, wait_ms, &batch);

  if (status == QUORATE_END) {
    puts("end");
  } else if (status == QUORATE_E_GAP) {
    puts("gap");
  } else if (is_nothing_yet(status) || passes(failure_of(status))) {
    print_records(batch, NULL);
  }
  quorate_batch_free(batch);
}

static void read_table(const char *topic) {
  quorate_table_t *table = NULL;
  quorate_batch_t *batch = NULL;
  if (passes(failure_of(quorate_table_open(client, topic, -1, &table))) &&
      passes(failure_of(quorate_table_records(table, &batch)))) {
    print_records(batch, NULL);
  }

  quorate_batch_free(batch);
  quorate_table_close(table);
}

static void take(int32_t wait_ms) {
  quorate_batch_t *batch = NULL;
  if (passes(next_records(&member, wait_ms, &batch))) {
    print_records(batch, &member);
  }
}

static void execute(const char *command, char *rest) {
  if (is(command, "producer")) {
    open_producer(rest);
  } else if (is(command, "publish")) {
    publish(rest);
  } else if (is(command, "atomic")) {
    publish_atomic(rest);
  } else if (is(command, "send")) {
    send_messages(rest);
  } else if (is(command, "spool")) {
    open_spool(rest);
  } else if (is(command, "append")) {
    append(rest);
  } else if (is(command, "drain")) {
    print_result(failure_of(quorate_spool_drain(spool, atoi(field(&rest)))));
  } else if (is(command, "request")) {
    request(rest);
  } else if (is(command, "subscribe")) {
    subscribe(rest);
  } else if (is(command, "next")) {
    next(atoi(field(&rest)));
  } else if (is(command, "table")) {
    read_table(field(&rest));
  } else if (is(command, "join")) {
    print_result(join(&member, client, rest));
  } else if (is(command, "take")) {
    take(atoi(field(&rest)));
  } else if (is(command, "ack") || is(command, "nack") || is(command, "reject")) {
    print_result(answer(&member, client, command, strtoull(field(&rest), NULL, 10)));
  } else if (is(command, "commit")) {
    print_result(commit(&member));
  } else {
    fail("unknown command");
  }
}

/* Returns the status of the program. */
static int close_all(void) {
  failure_t failure = close_member(&member);
  keep_first(&failure, quorate_consumer_close(subscription, -1));
  keep_first(&failure, quorate_requester_close(requester));
  keep_first(&failure, quorate_spool_close(spool));
  keep_first(&failure, quorate_producer_close(producer, -1, NULL));
  keep_first(&failure, quorate_close(client, -1, NULL));

  if (has_failed(&failure)) {
    fprintf(stderr, "%s\n", failure.text);
  }
  return has_failed(&failure);
}

int main(void) {
  static char *line;
  size_t capacity = 0;

  setvbuf(stdout, NULL, _IOLBF, 0);
  if (!passes(failure_of(quorate_connect(NULL, -1, &client)))) {
    return 1;
  }
  puts("ok");

  while (getline(&line, &capacity, stdin) > 0) {
    line[strcspn(line, "\n")] = '\0';
    if (is(line, "end\tclose")) {
      break;
    } else if (is(line, "end\treturn")) {
      return 0;
    } else if (is(line, "end\texit")) {
      exit(0);
    }

    char *rest = line;
    const char *command = field(&rest);
    execute(command, rest);
  }
  return close_all();
}
