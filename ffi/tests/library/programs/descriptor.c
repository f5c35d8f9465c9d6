/* Gets descriptor 2 for the file that its second argument names, and causes a warning. */
#include "check.h"

#include <fcntl.h>
#include <unistd.h>

int main(int argc, char **argv) {
  quorate_config_t *config;
  quorate_client_t *client;
  quorate_producer_t *producer;
  quorate_delivery_t report;
  quorate_message_t message = text("3 apples");

  CHECK(argc == 3 && close(2) == 0);
  CHECK(open(argv[2], O_WRONLY | O_CREAT | O_TRUNC, 0600) == 2);
  if (strcmp(argv[1], "log") == 0) CHECK(dup2(2, 1) == 1);

  client = connected();
  config = quorate_config_new();
  OK(quorate_config_set(config, "producer.linger_us", "10m"));
  OK(quorate_config_set(config, "producer.delivery_timeout_ms", "50"));
  OK(quorate_producer_open(client, "orders", config, &producer));
  quorate_config_free(config);

  OK(quorate_producer_send(producer, &message, &client, WAIT));
  CHECK(quorate_producer_poll(producer, &report, 1, WAIT) == 1 && report.status < 0);
  OK(quorate_producer_close(producer, WAIT, NULL));
  OK(quorate_close(client, WAIT, NULL));
  return 0;
}
