/* Makes waiting calls through a completion queue, from one thread: their results, errors, time
   limits and cancellation. */
#include <arpa/inet.h>
#include <dirent.h>
#include <poll.h>
#include <sys/socket.h>
#include <unistd.h>

#include "check.h"

enum { MESSAGES = 300, ONE = 1000, OTHER = 1001 };

static quorate_completions_t *queue;

static int is_readable(int timeout_ms) {
  struct pollfd ready = {0, POLLIN, 0};
  ready.fd = quorate_completions_event_fd(queue);
  return poll(&ready, 1, timeout_ms) == 1;
}

static uint64_t next_complete(void) {
  uint64_t id;
  CHECK(is_readable(-1));
  CHECK(quorate_completions_poll(queue, &id, 1) == 1);
  return id;
}

static quorate_status_t result_of(quorate_status_t started) {
  if (started != QUORATE_PENDING) return started;
  CHECK(next_complete() == ONE);
  return quorate_completions_finish(queue, ONE);
}

#define START(id, call) IS((quorate_defer(queue, id), (call)), QUORATE_PENDING)
#define DEFERRED(call) result_of((quorate_defer(queue, ONE), (call)))

static int threads(void) {
  DIR *tasks = opendir("/proc/self/task");
  int count = 0;
  CHECK(tasks != NULL);
  while (readdir(tasks) != NULL) count++;
  closedir(tasks);
  return count;
}

static void publish_many(quorate_client_t *client) {
  static quorate_delivery_t receipts[MESSAGES];
  quorate_message_t message = text("x");
  int before = threads();
  uint64_t id;
  for (id = 0; id < MESSAGES; id++) {
    START(id, quorate_publish(client, "orders", &message, -1, &receipts[id]));
  }
  CHECK(threads() <= before);
  for (id = 0; id < MESSAGES; id++) {
    uint64_t complete = next_complete();
    CHECK(receipts[complete].term == 0); /* only finishing writes the outputs */
    OK(quorate_completions_finish(queue, complete));
    CHECK(receipts[complete].offset == complete); /* the order of the calls */
  }
  CHECK(!is_readable(0));
}

/* Closes a client while the producer for its first messages is being opened. */
static void close_while_publishing(const char *servers, int timeout_ms, uint64_t flushed) {
  quorate_config_t *config = quorate_config_new();
  quorate_message_t message = text("x");
  quorate_close_report_t report;
  quorate_client_t *client;
  uint64_t id, stored = 0;
  OK(quorate_config_load(config, NULL));
  OK(quorate_config_set(config, "client.connect", "lazy"));
  if (servers != NULL) OK(quorate_config_set(config, "client.servers", servers));
  OK(quorate_connect(config, -1, &client));
  quorate_config_free(config);
  for (id = 0; id < MESSAGES; id++) START(id, quorate_publish(client, "late", &message, -1, NULL));
  OK(quorate_close(client, timeout_ms, &report));
  for (id = 0; id < MESSAGES; id++) {
    stored += quorate_completions_finish(queue, next_complete()) == QUORATE_OK;
  }
  CHECK(stored == flushed && report.flushed <= flushed && report.abandoned == MESSAGES - flushed);
}

static void close_waits_for_publishing(void) {
  struct sockaddr_in address = {0};
  socklen_t length = sizeof address;
  int silent = socket(AF_INET, SOCK_DGRAM, 0);
  char servers[32];
  address.sin_family = AF_INET;
  address.sin_addr.s_addr = htonl(INADDR_LOOPBACK);
  CHECK(bind(silent, (struct sockaddr *)&address, length) == 0);
  CHECK(getsockname(silent, (struct sockaddr *)&address, &length) == 0);
  snprintf(servers, sizeof servers, "127.0.0.1:%d", ntohs(address.sin_port));
  close_while_publishing(NULL, -1, MESSAGES);
  close_while_publishing(servers, 0, 0);
  close(silent);
}

static void fail(quorate_client_t *client) {
  char *json;
  uint64_t id;
  IS(DEFERRED(quorate_topic_describe(client, "missing", -1, &json)), QUORATE_E_UNKNOWN_TOPIC);
  CHECK(json == NULL && strstr(quorate_last_error(), "missing") != NULL);
  IS(DEFERRED(quorate_topic_describe(client, NULL, -1, &json)), QUORATE_E_INVALID_ARGUMENT);
  /* the call that failed has used up the deferral */
  while (quorate_next_event(client, 0, &json) == QUORATE_OK) quorate_string_free(json);
  IS(DEFERRED(quorate_next_event(client, 20, &json)), QUORATE_E_WAIT_TIMEOUT);
  START(OTHER, quorate_next_event(client, -1, &json));
  IS(quorate_completions_finish(queue, OTHER), QUORATE_E_WOULD_BLOCK);
  quorate_defer(queue, OTHER);
  IS(quorate_close(client, -1, NULL), QUORATE_E_INVALID_ARGUMENT);
  OK(quorate_completions_cancel(queue, OTHER));
  IS(quorate_completions_cancel(queue, OTHER), QUORATE_E_INVALID_ARGUMENT);
  IS(quorate_completions_finish(queue, OTHER), QUORATE_E_INVALID_ARGUMENT);
  IS(quorate_completions_poll(queue, NULL, 1), QUORATE_E_INVALID_ARGUMENT);
  IS(quorate_completions_poll(queue, &id, 1), 0);
  quorate_defer(queue, ONE);
  quorate_defer(NULL, 0);
  OK(quorate_topic_create(client, "replies", NULL, -1));
}

static void cancel_complete_calls(quorate_client_t *client) {
  quorate_message_t message = text("x");
  quorate_client_t *unwanted;
  char *json;
  START(OTHER, quorate_connect(NULL, -1, &unwanted));
  CHECK(is_readable(-1));
  OK(quorate_completions_cancel(queue, OTHER));
  CHECK(unwanted == NULL && !is_readable(0));

  START(OTHER, quorate_next_event(client, -1, &json));
  OK(quorate_publish(client, "created", &message, -1, NULL));
  CHECK(next_complete() == OTHER);
  OK(quorate_completions_cancel(queue, OTHER));
  OK(quorate_next_event(client, 0, &json));
  CHECK(strstr(json, "topic_created") != NULL);
  quorate_string_free(json);
}

static void ask_and_answer(quorate_client_t *client) {
  quorate_message_t question = text("apples"), answer = text("3.20");
  quorate_requester_t *requester;
  quorate_consumer_t *service;
  quorate_batch_t *request, *reply, *none;
  OK(DEFERRED(quorate_subscribe(client, "orders", NULL, &service)));
  OK(DEFERRED(quorate_requester_open(client, "replies", &requester)));
  START(ONE, quorate_request(requester, "orders", &question, -1, &reply));
  OK(quorate_consumer_next(service, 1, -1, &request));
  OK(quorate_reply(client, request, 0, &answer, -1, NULL));
  OK(result_of(QUORATE_PENDING));
  CHECK(same(quorate_batch_at(reply, 0)->payload, quorate_batch_at(reply, 0)->payload_len, "3.20"));
  IS(quorate_reply(client, request, 1, &answer, -1, NULL), QUORATE_E_INVALID_ARGUMENT);
  IS(quorate_reply(client, reply, 0, &answer, -1, NULL), QUORATE_E_INVALID_ARGUMENT);
  IS(quorate_request(requester, "orders", &question, 20, &none), QUORATE_E_WAIT_TIMEOUT);
  START(ONE, quorate_request(requester, "orders", &question, -1, &none));
  OK(quorate_requester_close(requester));
  IS(result_of(QUORATE_PENDING), QUORATE_E_CLOSED);
  CHECK(quorate_last_error_outcome() == QUORATE_OUTCOME_UNKNOWN);
  quorate_batch_free(request);
  quorate_batch_free(reply);
  OK(DEFERRED(quorate_consumer_close(service, -1)));
}

int main(void) {
  quorate_client_t *client;
  int before = threads();
  queue = quorate_completions_new();
  OK(DEFERRED(quorate_connect(NULL, -1, &client)));
  publish_many(client);
  fail(client);
  cancel_complete_calls(client);
  ask_and_answer(client);
  close_waits_for_publishing();

  /* closing goes on without its queue, and no client is left: neither this nor the unwanted one */
  START(ONE, quorate_close(client, -1, NULL));
  quorate_completions_free(queue);
  while (threads() > before) poll(NULL, 0, 10);
  IS(DEFERRED(quorate_connect(NULL, -1, &client)), QUORATE_E_CLOSED);
  return 0;
}
