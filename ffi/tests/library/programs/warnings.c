/* Sends messages, and ends in the way that its argument names. The test reads standard error. */
#include "check.h"

static quorate_client_t *client;

static void close_client(void) { OK(quorate_close(client, WAIT, NULL)); }

/* The message stays in the producer until it is flushed or expires. */
static quorate_producer_t *lingering(const char *timeout) {
  quorate_config_t *config = quorate_config_new();
  quorate_message_t message = text("3 apples");
  quorate_producer_t *producer;

  OK(quorate_config_set(config, "producer.linger_us", "10m"));
  OK(quorate_config_set(config, "producer.delivery_timeout_ms", timeout));
  OK(quorate_producer_open(client, "orders", config, &producer));
  OK(quorate_producer_send(producer, &message, &client, WAIT));
  quorate_config_free(config);
  return producer;
}

static void expire_six_messages(void) {
  for (int i = 0; i < 6; i++) {
    quorate_producer_t *producer = lingering("50");
    quorate_delivery_t report;
    CHECK(quorate_producer_poll(producer, &report, 1, WAIT) == 1 && report.status < 0);
    OK(quorate_producer_close(producer, WAIT, NULL));
  }
  close_client();
}

int main(int argc, char **argv) {
  const char *way = argv[argc - 1];
  if (strcmp(way, "atexit") == 0) CHECK(atexit(close_client) == 0);
  if (strcmp(way, "silent") == 0) OK(quorate_set_log(NULL, NULL, 0));
  client = connected();

  if (strcmp(way, "expire") == 0 || strcmp(way, "silent") == 0) {
    expire_six_messages();
  } else if (strcmp(way, "flush") == 0) {
    OK(quorate_producer_flush(lingering("2m"), WAIT));
  } else {
    lingering("2m");
  }
  return 0;
}
