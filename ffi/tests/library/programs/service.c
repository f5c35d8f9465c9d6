/* What a service needs: opening without a cluster, health, counters, and an identity in memory. */
#define _POSIX_C_SOURCE 200809L
#include <arpa/inet.h>
#include <sys/socket.h>

#include "check.h"

static void set_text(quorate_config_t *config, const char *option, const char *variable) {
  char text[8192] = {0};
  FILE *file = fopen(getenv(variable), "r");
  CHECK(file != NULL && fread(text, 1, sizeof text - 1, file) > 0);
  fclose(file);
  OK(quorate_config_set(config, option, text));
}

/* Names a server that never answers. */
static void set_silent_server(quorate_config_t *config) {
  struct sockaddr_in address = {0};
  socklen_t length = sizeof address;
  const int silent = socket(AF_INET, SOCK_DGRAM, 0);
  char server[32];
  address.sin_family = AF_INET;
  address.sin_addr.s_addr = htonl(INADDR_LOOPBACK);
  CHECK(bind(silent, (struct sockaddr *)&address, length) == 0);
  CHECK(getsockname(silent, (struct sockaddr *)&address, &length) == 0);
  snprintf(server, sizeof server, "127.0.0.1:%d", ntohs(address.sin_port));
  OK(quorate_config_set(config, "client.servers", server));
}

static void count_messages(quorate_client_t *client) {
  const quorate_message_t message = text("order");
  quorate_delivery_t report;
  /* As a program sees it that was compiled with a later header. */
  struct {
    quorate_stats_t stats;
    uint64_t added;
  } later = {QUORATE_STATS_INIT, 7};
  quorate_stats_t stats = QUORATE_STATS_INIT;

  OK(quorate_topic_create(client, "counted", NULL, -1));
  OK(quorate_publish(client, "counted", &message, -1, &report));
  OK(quorate_client_stats(client, &stats));
  CHECK(stats.messages_sent == 1 && stats.batches_sent == 1 && stats.messages_acked == 1);
  CHECK(stats.bytes_sent > 5 && stats.messages_failed == 0 && stats.records_received == 0);

  later.stats.struct_size = sizeof later;
  OK(quorate_client_stats(client, &later.stats));
  CHECK(later.stats.messages_acked == 1 && later.added == 7);

  IS(quorate_client_stats(client, NULL), QUORATE_E_INVALID_ARGUMENT);
  stats.struct_size--;
  IS(quorate_client_stats(client, &stats), QUORATE_E_ABI_MISMATCH);
}

int main(void) {
  quorate_config_t *config = quorate_config_new();
  const quorate_message_t message = text("order");
  quorate_client_t *client;
  quorate_delivery_t report;
  int32_t state;
  set_text(config, "client.ca_pem", "QUORATE_CLIENT__CA_FILE");
  set_text(config, "client.cert_pem", "QUORATE_CLIENT__CERT_FILE");
  set_text(config, "client.key_pem", "QUORATE_CLIENT__KEY_FILE");
  OK(quorate_config_set(config, "client.request_timeout_ms", "60000"));
  OK(quorate_config_set(config, "client.connect", "lazy"));

  set_silent_server(config);
  OK(quorate_connect(config, 0, &client));
  IS(quorate_ping(client, 1), QUORATE_E_WAIT_TIMEOUT);
  OK(quorate_client_state(client, &state));
  CHECK(state == QUORATE_STATE_RECONNECTING);
  IS(quorate_publish(client, "orders", &message, 1, &report), QUORATE_E_WAIT_TIMEOUT);
  CHECK(report.partition == QUORATE_NO_PARTITION);
  CHECK(report.flags == (QUORATE_NO_OFFSET | QUORATE_NO_TIMESTAMP));
  OK(quorate_close(client, 0, NULL));

  OK(quorate_config_set(config, "client.servers", getenv("QUORATE_CLIENT__SERVERS")));
  OK(quorate_connect(config, -1, &client));
  OK(quorate_ping(client, -1));
  OK(quorate_client_state(client, &state));
  CHECK(state == QUORATE_STATE_CONNECTED);
  IS(quorate_client_state(client, NULL), QUORATE_E_INVALID_ARGUMENT);
  count_messages(client);
  OK(quorate_close(client, -1, NULL));
  IS(quorate_client_state(client, &state), QUORATE_E_CLOSED);

  set_text(config, "client.cert_pem", "QUORATE_CLIENT__KEY_FILE");
  IS(quorate_connect(config, -1, &client), QUORATE_E_IDENTITY_FILES);
  CHECK(strstr(quorate_last_error(), "client.cert_pem") && !strstr(quorate_last_error(), "-----"));
  quorate_config_free(config);
  return 0;
}
