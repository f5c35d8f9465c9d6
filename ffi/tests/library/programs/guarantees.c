/* Checks the guarantees for a producer, a subscriber and a member of a group, in rounds, while the
 * test injects faults. The topic "orders" has one partition, and message N has the value N.
 *
 * Ends when its standard input ends, and prints the number of its messages. */
#define _POSIX_C_SOURCE 200809L
#include <poll.h>
#include <time.h>

#include "check.h"

/* guarantees.rs has the size of a round too. */
enum { ROUND = 20, PAUSE_MS = 10, HOUR_SECONDS = 3600 };

struct order {
  char value[24];
  uint8_t id[16];
  quorate_message_t message;
};

static void fill(struct order *order, uint64_t number) {
  memset(order->id, 1, sizeof order->id);
  memcpy(order->id, &number, sizeof number);
  sprintf(order->value, "%" PRIu64, number);

  order->message = text(order->value);
  order->message.id = order->id;
}

static void check_value(const quorate_record_t *record) {
  struct order order;
  fill(&order, record->offset);
  CHECK(same(record->payload, record->payload_len, order.value));
}

/* Each message gets the next offset, a receipt of a majority, and the true time. */
static void publish(quorate_producer_t *producer, uint64_t first) {
  uint64_t number;
  for (number = first; number < first + ROUND; number++) {
    struct order order;
    fill(&order, number);
    OK(quorate_producer_send(producer, &order.message, (void *)(uintptr_t)(number + 1), WAIT));
  }

  for (number = first; number < first + ROUND; number++) {
    quorate_delivery_t receipt;
    CHECK(quorate_producer_poll(producer, &receipt, 1, WAIT) == 1);
    OK(receipt.status);
    CHECK(receipt.level == QUORATE_LEVEL_QUORUM);
    CHECK(receipt.offset == (uintptr_t)receipt.user_data - 1);
    CHECK(llabs(receipt.timestamp_us / 1000000 - time(NULL)) < HOUR_SECONDS);
  }
}

/* The id of the first message stays known. */
static void repeat_first_message(quorate_client_t *client) {
  struct order order;
  quorate_delivery_t receipt;
  fill(&order, 0);

  OK(quorate_publish(client, "orders", &order.message, WAIT, &receipt));

  CHECK((receipt.flags & QUORATE_DUPLICATE) != 0 && receipt.offset == 0);
}

/* The subscriber misses and repeats no record. */
static void follow(quorate_consumer_t *subscriber, uint64_t first) {
  uint64_t number;
  for (number = first; number < first + ROUND; number++) {
    quorate_batch_t *batch;
    OK(quorate_consumer_next(subscriber, 1, WAIT, &batch));
    CHECK(quorate_batch_at(batch, 0)->offset == number);
    check_value(quorate_batch_at(batch, 0));
    quorate_batch_free(batch);
  }
}

/* The group gets each record, and none below `stored`, where its confirmed acks end. */
static void work(quorate_consumer_t *member, uint64_t first, uint64_t *stored) {
  uint64_t next = first;
  while (next < first + ROUND) {
    quorate_batch_t *batch;
    quorate_status_t acked;
    size_t i, count;
    OK(quorate_consumer_next(member, ROUND, WAIT, &batch));

    count = quorate_batch_len(batch);
    for (i = 0; i < count; i++) {
      const quorate_record_t *record = quorate_batch_at(batch, i);
      CHECK(record->offset >= *stored && record->offset <= next);
      check_value(record);
      next += record->offset == next;
    }

    /* A long outage ends the session of the member. */
    acked = quorate_batch_ack_wait(batch, WAIT);
    CHECK(acked == QUORATE_OK || acked == QUORATE_E_STALE_GENERATION);
    if (acked == QUORATE_OK) {
      *stored = quorate_batch_at(batch, count - 1)->offset + 1;
    }
    quorate_batch_free(batch);
  }
}

static int input_has_ended(void) {
  struct pollfd input = {0, POLLIN, 0};
  return poll(&input, 1, PAUSE_MS) > 0;
}

int main(void) {
  static const char *const topics[] = {"orders"};
  quorate_client_t *client = connected();
  quorate_config_t *config = quorate_config_new();
  quorate_producer_t *producer;
  quorate_consumer_t *subscriber, *member;
  uint64_t count, stored = 0;

  OK(quorate_config_set(config, "subscribe.from", "earliest"));
  OK(quorate_subscribe(client, "orders", config, &subscriber));
  OK(quorate_group_join(client, "billing", topics, 1, NULL, &member));
  OK(quorate_producer_open(client, "orders", NULL, &producer));

  for (count = 0; !input_has_ended(); count += ROUND) {
    publish(producer, count);
    repeat_first_message(client);
    follow(subscriber, count);
    work(member, count, &stored);
  }

  OK(quorate_producer_close(producer, WAIT, NULL));
  OK(quorate_consumer_close(subscriber, WAIT));
  OK(quorate_consumer_close(member, WAIT));
  OK(quorate_close(client, WAIT, NULL));
  quorate_config_free(config);
  printf("%" PRIu64 "\n", count);
  return 0;
}
