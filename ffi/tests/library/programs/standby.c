/* Sends one message through the spool in the directory argv[1]. With a second argument, the spool
 * has forwarded to another cluster before. */
#include "check.h"

int main(int count, char **arguments) {
  quorate_config_t *config = quorate_config_new();
  const quorate_message_t message = text("21.5");
  quorate_spool_t *spool;
  OK(quorate_config_load(config, NULL));
  OK(quorate_spool_open(config, arguments[1], "readings", &spool));
  OK(quorate_spool_send(spool, &message, 1, -1, NULL));
  if (count > 2) {
    IS(quorate_spool_drain(spool, -1), QUORATE_E_WRONG_CLUSTER);
    OK(quorate_spool_close(spool));
    OK(quorate_config_set(config, "spool.to_this_cluster", "true"));
    OK(quorate_spool_open(config, arguments[1], "readings", &spool));
    /* This cluster lacks the first message. */
    IS(quorate_spool_drain(spool, -1), QUORATE_E_SPOOL_LOST);
  }
  OK(quorate_spool_drain(spool, -1));
  OK(quorate_spool_close(spool));
  quorate_config_free(config);
  return 0;
}
