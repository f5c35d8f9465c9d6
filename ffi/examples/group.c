/*
 * Two members of a consumer group share the orders of a topic, so each order is handled once. Then
 * one member leaves, and the other one handles all.
 *
 *   group TOPIC GROUP
 *
 * One order cannot be read, and is parked. Another one fails, and succeeds when it comes again.
 */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <quorate.h>

enum { PARTITIONS = 4, ORDERS_MAX = 10000, UNREADABLE = 5, UNLUCKY = 6 };

struct shop {
  quorate_client_t *client;
  const char *topic;
  quorate_producer_t *producer;
  unsigned published, handled, parked, failed;
  unsigned char times[ORDERS_MAX]; /* how often each order was handled */
};

struct member {
  quorate_consumer_t *consumer;
  unsigned handled;
  unsigned char partitions[PARTITIONS]; /* those of which it has handled an order */
};

static int fail(const char *what) {
  fprintf(stderr, "group: %s: %s\n", what, quorate_last_error());
  return 1;
}

/* Publishes one order to each partition. */
static int publish(struct shop *shop) {
  unsigned partition;
  for (partition = 0; partition < PARTITIONS; partition++) {
    quorate_message_t message = QUORATE_MESSAGE_INIT;
    char text[16];
    message.payload = text;
    message.payload_len = (size_t)sprintf(text, "%u", shop->published++);
    message.partition = partition;
    message.flags = QUORATE_MSG_HAS_PARTITION;
    if (quorate_producer_send(shop->producer, &message, NULL, 10000) != QUORATE_OK) {
      return fail("send");
    }
  }
  return quorate_producer_flush(shop->producer, 10000) == QUORATE_OK ? 0 : fail("flush");
}

/* Handles one order, and tells the group how it went. */
static quorate_status_t handle(struct shop *shop, struct member *member, quorate_batch_t *batch,
                               size_t at) {
  const quorate_record_t *record = quorate_batch_at(batch, at);
  char text[16];
  unsigned long order;
  sprintf(text, "%.*s", record->payload_len < 15 ? (int)record->payload_len : 15,
          (const char *)record->payload);
  order = strtoul(text, NULL, 10) % ORDERS_MAX;
  if (order == UNREADABLE) {
    shop->parked++;
    return quorate_batch_reject_at(batch, at, "the order has no price");
  }
  if (order == UNLUCKY && record->attempt == 1) {
    shop->failed++;
    return quorate_batch_nack_at(batch, at, 50); /* again after 50 ms; -1: the group's backoff */
  }
  if (order == UNLUCKY) {
    printf("order %lu succeeded at attempt %u\n", order, (unsigned)record->attempt);
  }
  shop->times[order]++;
  shop->handled++;
  member->handled++;
  member->partitions[record->partition % PARTITIONS] = 1;
  return quorate_batch_ack_at(batch, at);
}

/* Handles the orders that have arrived for a member. */
static int work(struct shop *shop, struct member *member) {
  quorate_batch_t *batch;
  size_t i;
  quorate_status_t status = quorate_consumer_next(member->consumer, 100, 20, &batch);
  if (status == QUORATE_E_WAIT_TIMEOUT) {
    return 0;
  }
  if (status != QUORATE_OK) {
    return fail("next");
  }
  for (i = 0; i < quorate_batch_len(batch) && status == QUORATE_OK; i++) {
    status = handle(shop, member, batch, i);
  }
  quorate_batch_free(batch); /* records without an answer come again */
  return status == QUORATE_OK ? 0 : fail("answer");
}

static int share(struct shop *shop, struct member *one, struct member *other) {
  int tries;
  /* The second member gets its partitions about a second after it has joined. */
  while (one->handled == 0 || other->handled == 0) {
    if (shop->published + 2 * PARTITIONS > ORDERS_MAX || publish(shop) != 0 ||
        work(shop, one) != 0 || work(shop, other) != 0) {
      return 1;
    }
  }
  if (quorate_consumer_close(other->consumer, 5000) != QUORATE_OK) {
    return fail("leave");
  }
  other->consumer = NULL;
  memset(one->partitions, 0, sizeof one->partitions);
  if (publish(shop) != 0) {
    return 1;
  }
  for (tries = 0; shop->handled + shop->parked < shop->published; tries++) {
    if (tries == 1500) {
      fprintf(stderr, "group: some orders have not arrived within 30 s\n");
      return 1;
    }
    if (work(shop, one) != 0) {
      return 1;
    }
  }
  return 0;
}

static void report(const struct shop *shop, const struct member *one) {
  unsigned i, once = 0, partitions = 0;
  for (i = 0; i < shop->published; i++) {
    once += shop->times[i] == 1;
  }
  for (i = 0; i < PARTITIONS; i++) {
    partitions += one->partitions[i];
  }
  printf("%u of %u orders handled once, %u parked, %u failed first\n", once, shop->published,
         shop->parked, shop->failed);
  printf("the remaining member has %u partitions\n", partitions);
}

int main(int argc, char **argv) {
  static struct shop shop;
  static struct member one, other;
  quorate_config_t *config = quorate_config_new();
  quorate_status_t created;
  int status = 1;
  if (argc != 3) {
    fprintf(stderr, "usage: %s TOPIC GROUP\n", argv[0]);
    return 2;
  }
  shop.topic = argv[1];
  if (quorate_config_set(config, "topic.partitions", "4") != QUORATE_OK ||
      quorate_connect(NULL, -1, &shop.client) != QUORATE_OK) {
    fail("connect");
  } else if ((created = quorate_topic_create(shop.client, shop.topic, config, -1)) != QUORATE_OK &&
             created != QUORATE_E_ALREADY_EXISTS) {
    fail("create");
  } else if (quorate_producer_open(shop.client, shop.topic, NULL, &shop.producer) != QUORATE_OK) {
    fail("open");
  } else if (quorate_group_join(shop.client, argv[2], &shop.topic, 1, NULL, &one.consumer) !=
                 QUORATE_OK ||
             quorate_group_join(shop.client, argv[2], &shop.topic, 1, NULL, &other.consumer) !=
                 QUORATE_OK) {
    fail("join");
  } else {
    status = share(&shop, &one, &other);
    report(&shop, &one);
  }
  quorate_consumer_close(one.consumer, 5000); /* stores which orders are done */
  quorate_consumer_close(other.consumer, 5000);
  quorate_producer_close(shop.producer, 1000, NULL);
  quorate_close(shop.client, 1000, NULL);
  quorate_config_free(config);
  return status;
}
