/* Checks that a forked child connects by itself, that calls with handles of its parent fail at
 * once, and that the parent is not affected. */
#define _POSIX_C_SOURCE 200809L
#include <pthread.h>
#include <sys/wait.h>
#include <unistd.h>

#include "check.h"

/* The parent has made it. */
static quorate_config_t *config;

static void connect_and_publish(void) {
  quorate_client_t *own;
  quorate_message_t message = text("from the child");
  alarm(120); /* ends the child if a call blocks */
  OK(quorate_connect(config, -1, &own));
  OK(quorate_publish(own, "children", &message, -1, NULL));
  OK(quorate_close(own, WAIT, NULL));
}

static void wait_for(pid_t pid) {
  int status;
  CHECK(pid > 0 && waitpid(pid, &status, 0) == pid && WIFEXITED(status) && WEXITSTATUS(status) == 0);
}

/* Several children connect at once, each with a grandchild if `depth` is above 0. */
static void fork_children(int count, int depth) {
  pid_t pids[8];
  int i;
  for (i = 0; i < count; i++) {
    pids[i] = fork();
    if (pids[i] == 0) {
      connect_and_publish();
      if (depth > 0) fork_children(1, depth - 1);
      _exit(0);
    }
  }
  for (i = 0; i < count; i++) wait_for(pids[i]);
}

/* Keeps the library's thread and its tables busy until the producer is closed. */
static void *publish_until_closed(void *producer) {
  quorate_message_t message = text("meanwhile");
  while (quorate_producer_send(producer, &message, NULL, -1) == QUORATE_OK &&
         quorate_producer_flush(producer, -1) == QUORATE_OK) {
    quorate_config_free(quorate_config_new());
  }
  return NULL;
}

/* Reports on one pipe that it runs, and blocks the library's thread until the other has a byte. */
static void block(const quorate_delivery_t *reports, size_t n, void *ctx) {
  const int *pipes = ctx;
  char byte = 0;
  (void)reports, (void)n;
  CHECK(write(pipes[1], &byte, 1) == 1 && read(pipes[2], &byte, 1) == 1);
}

static void fork_beside_other_threads(quorate_client_t *client) {
  quorate_message_t message = text("with a report");
  quorate_producer_t *producer;
  pthread_t thread;
  int pipes[4];
  char byte;
  OK(quorate_producer_open(client, "children", NULL, &producer));
  CHECK(pthread_create(&thread, NULL, publish_until_closed, producer) == 0);
#ifdef FORK_BESIDE_BUSY_THREAD
  fork_children(8, 1);
#endif
  OK(quorate_producer_close(producer, WAIT, NULL));
  CHECK(pthread_join(thread, NULL) == 0);

  CHECK(pipe(pipes) == 0 && pipe(pipes + 2) == 0);
  OK(quorate_producer_open(client, "children", NULL, &producer));
  OK(quorate_producer_set_callback(producer, block, pipes));
  OK(quorate_producer_send(producer, &message, pipes, -1));
  CHECK(read(pipes[0], &byte, 1) == 1);
  fork_children(1, 0);
  CHECK(write(pipes[3], &byte, 1) == 1);
  OK(quorate_producer_close(producer, WAIT, NULL));
}

static void child(quorate_client_t *client, quorate_producer_t *producer,
                  quorate_consumer_t *consumer, quorate_batch_t *batch, quorate_consumer_t *member,
                  quorate_batch_t *unanswered) {
  quorate_message_t message = text("from the child");
  quorate_batch_t *more;
  quorate_delivery_t report;
  char *json;
  connect_and_publish();
  IS(quorate_producer_send(producer, &message, NULL, -1), QUORATE_E_FORKED);
  CHECK(strstr(quorate_last_error(), "QRT-0807") != NULL);
  IS(quorate_producer_poll(producer, &report, 1, -1), QUORATE_E_FORKED);
  IS(quorate_producer_flush(producer, -1), QUORATE_E_FORKED);
  IS(quorate_consumer_next(consumer, 1, -1, &more), QUORATE_E_FORKED);
  IS(quorate_publish(client, "orders", &message, -1, NULL), QUORATE_E_FORKED);
  IS(quorate_topic_list(client, -1, &json), QUORATE_E_FORKED);
  CHECK(quorate_batch_len(batch) == 0);
  CHECK(quorate_producer_in_flight(producer) == 0);
  quorate_batch_free(batch);
  IS(quorate_batch_ack(unanswered), QUORATE_E_FORKED);
  IS(quorate_batch_ack_wait(unanswered, -1), QUORATE_E_FORKED);
  quorate_batch_free(unanswered); /* the parent still has its records */
  IS(quorate_consumer_commit(member, -1), QUORATE_E_FORKED);
  IS(quorate_consumer_close(member, -1), QUORATE_E_FORKED);
  IS(quorate_consumer_close(consumer, -1), QUORATE_E_FORKED);
  IS(quorate_producer_close(producer, -1, NULL), QUORATE_E_FORKED);
  IS(quorate_close(client, -1, NULL), QUORATE_E_FORKED);
  CHECK(strlen(quorate_version()) > 0 && strlen(quorate_strerror(QUORATE_E_FORKED)) > 0);
  _exit(0);
}

int main(void) {
  quorate_client_t *client = connected();
  quorate_producer_t *producer;
  quorate_consumer_t *consumer, *member;
  quorate_batch_t *batch, *unanswered;
  quorate_message_t message = text("before");
  const char *topic = "orders";
  pid_t pid;
  int i;
  config = quorate_config_new();
  OK(quorate_config_load(config, NULL));
  OK(quorate_producer_open(client, "orders", NULL, &producer));
  OK(quorate_subscribe(client, "orders", NULL, &consumer));
  OK(quorate_producer_send(producer, &message, NULL, -1));
  OK(quorate_consumer_next(consumer, 1, WAIT, &batch));
  OK(quorate_group_join(client, "billing", &topic, 1, NULL, &member));
  OK(quorate_consumer_next(member, 1, WAIT, &unanswered));
  for (i = 0; i < 3; i++) {
    pid = fork();
    CHECK(pid >= 0);
    if (pid == 0) {
      child(client, producer, consumer, batch, member, unanswered);
    }
    OK(quorate_producer_send(producer, &message, NULL, -1));
    wait_for(pid);
  }
  fork_beside_other_threads(client);
  CHECK(same(quorate_batch_at(batch, 0)->payload, quorate_batch_at(batch, 0)->payload_len,
             "before"));
  quorate_batch_free(batch);
  OK(quorate_producer_flush(producer, WAIT));
  OK(quorate_batch_ack_wait(unanswered, WAIT));
  quorate_batch_free(unanswered);
  OK(quorate_consumer_close(member, WAIT));
  OK(quorate_consumer_close(consumer, 0));
  OK(quorate_producer_close(producer, WAIT, NULL));
  OK(quorate_close(client, WAIT, NULL));
  fork_children(2, 0);
  quorate_config_free(config);
  return 0;
}
