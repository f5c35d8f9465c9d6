/* What a close returns after a loss, and what an exit without one stores. */
#define _POSIX_C_SOURCE 200809L
#include <poll.h>
#include <sys/wait.h>
#include <unistd.h>

#include "check.h"

static quorate_producer_t *send_lingering(quorate_client_t *client, const char *topic, void *tag) {
  quorate_config_t *config = quorate_config_new();
  quorate_message_t message = text("3 apples");
  quorate_producer_t *producer;

  OK(quorate_config_set(config, "producer.linger_us", "10m"));
  OK(quorate_config_set(config, "producer.delivery_timeout_ms", tag == NULL ? "50" : "2m"));
  OK(quorate_producer_open(client, topic, config, &producer));
  OK(quorate_producer_send(producer, &message, tag, WAIT));
  quorate_config_free(config);
  return producer;
}

static quorate_producer_t *lose_message(quorate_client_t *client) {
  quorate_producer_t *producer = send_lingering(client, "lost", NULL);
  while (quorate_producer_in_flight(producer) > 0) poll(NULL, 0, 1);
  return producer;
}

static void close_tells_of_each_loss_once(void) {
  quorate_client_t *client = connected();
  quorate_close_report_t report;
  quorate_producer_t *producer;

  IS(quorate_producer_close(lose_message(client), WAIT, NULL), QUORATE_E_CLOSED);
  CHECK(quorate_last_error_outcome() == QUORATE_OUTCOME_UNKNOWN);

  OK(quorate_producer_close(lose_message(client), WAIT, &report));
  CHECK(report.abandoned == 1);

  producer = lose_message(client);
  IS(quorate_close(client, WAIT, NULL), QUORATE_E_CLOSED);
  CHECK(strstr(quorate_last_error(), "1 message that has no receipt") != NULL);
  OK(quorate_producer_close(producer, WAIT, NULL));
}

static void use_destroyed_objects(const quorate_delivery_t *reports, size_t n, void *context) {
  (void)reports, (void)n, (void)context;
  _Exit(2);
}

static void exit_stores_the_message_without_a_callback(void) {
  quorate_client_t *client;
  quorate_batch_t *stored;
  int status;
  const pid_t child = fork();
  if (child == 0) {
    quorate_producer_t *producer = send_lingering(connected(), "kept", &status);
    OK(quorate_producer_set_callback(producer, use_destroyed_objects, NULL));
    exit(0);
  }
  CHECK(child > 0 && waitpid(child, &status, 0) == child && status == 0);

  client = connected();
  OK(quorate_read(client, "kept", NULL, WAIT, &stored, NULL));
  CHECK(quorate_batch_len(stored) == 1);
  quorate_batch_free(stored);
  OK(quorate_close(client, WAIT, NULL));
}

int main(void) {
  exit_stores_the_message_without_a_callback();
  close_tells_of_each_loss_once();
  return 0;
}
