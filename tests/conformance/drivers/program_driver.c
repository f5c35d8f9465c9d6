/* Small programs as users write them; ../programs.md says what each one does. */
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <quorate.h>

enum { CLOSE_MS = 20000 };

static quorate_client_t *client;
static quorate_producer_t *producer;
static volatile sig_atomic_t is_stopped;

static void check(quorate_status_t status) {
  if (status != QUORATE_OK) {
    fprintf(stderr, "%s\n", quorate_last_error());
    exit(1);
  }
}

/* Blocks the thread until the runner lets it continue. */
static void block(void) {
  puts("waiting");
  fflush(stdout);
  getchar();
}

static void stop(int number) { is_stopped = number; }

static void send_result(void) {
  quorate_message_t message = QUORATE_MESSAGE_INIT;
  message.payload = "result";
  message.payload_len = strlen("result");
  check(quorate_producer_send(producer, &message, NULL, -1));
}

static void publish_pair(const char *letters) {
  quorate_message_t messages[] = {QUORATE_MESSAGE_INIT, QUORATE_MESSAGE_INIT};
  uint8_t ids[2][16];
  for (size_t i = 0; i < 2; i++) {
    memset(ids[i], letters[i], sizeof ids[i]);
    messages[i].payload = &letters[i];
    messages[i].payload_len = 1;
    messages[i].id = ids[i];
  }

  check(quorate_producer_publish_atomic(producer, messages, 2, QUORATE_ANY_END, -1, NULL));
}

static quorate_consumer_t *join(const char *name, const char *handle_timeout_ms) {
  quorate_config_t *config = quorate_config_new();
  quorate_consumer_t *group;
  check(quorate_config_set(config, "group.handle_timeout_ms", handle_timeout_ms));
  check(quorate_group_join(client, name, &name, 1, config, &group));
  quorate_config_free(config);
  return group;
}

static quorate_batch_t *next(quorate_consumer_t *group) {
  quorate_batch_t *batch;
  check(quorate_consumer_next(group, 1, -1, &batch));
  return batch;
}

static int has_value(const quorate_batch_t *batch, const char *value) {
  const quorate_record_t *job = quorate_batch_at(batch, 0);
  return job->payload_len == strlen(value) && memcmp(job->payload, value, job->payload_len) == 0;
}

static void work(quorate_consumer_t *group) {
  signal(SIGTERM, stop);
  while (!is_stopped) {
    quorate_batch_t *batch = next(group);
    send_result();
    if (has_value(batch, "last")) {
      raise(SIGTERM);
    }
    if (!has_value(batch, "quick")) {
      block();
    }

    check(quorate_batch_ack(batch));
    quorate_batch_free(batch);
  }
  check(quorate_consumer_close(group, CLOSE_MS));
}

int main(int argc, char **argv) {
  if (argc != 3) {
    return 2;
  }
  const char *program = argv[1];
  const char *name = argv[2];

  char results[128];
  snprintf(results, sizeof results, "%s-results", name);
  check(quorate_connect(NULL, -1, &client));
  check(quorate_producer_open(client, results, NULL, &producer));

  if (strcmp(program, "source") == 0) {
    send_result();
    block();
  } else if (strcmp(program, "exit") == 0) {
    block();
    send_result();
    return 0;
  } else if (strcmp(program, "atomic") == 0) {
    publish_pair("ab");
  } else if (strcmp(program, "late") == 0) {
    quorate_batch_t *batch = next(join(name, "500"));
    block();
    quorate_batch_ack(batch);
    block();
  } else if (strcmp(program, "unanswered") == 0) {
    quorate_batch_free(next(join(name, "0")));
    block();
  } else if (strcmp(program, "worker") == 0) {
    work(join(name, "0"));
  } else {
    return 2;
  }

  check(quorate_producer_close(producer, CLOSE_MS, NULL));
  check(quorate_close(client, CLOSE_MS, NULL));
  return 0;
}
