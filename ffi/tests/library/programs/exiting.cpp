// Calls from static destructors, atexit functions and exiting threads. Each case runs in a child
// process and sends to a topic of its own, whose records are counted afterwards.

#include <pthread.h>
#include <sys/wait.h>
#include <unistd.h>

#include <cstdlib>
#include <thread>

#include <quorate.hpp>

#include "check.h"

constexpr int messages = 100;

// The messages wait in the producer until it is closed.
static quorate::producer lingering(quorate::client &client, const char *topic) {
  auto producer = client.producer(topic, {{"producer.linger_us", "20s"}});
  for (int i = 0; i < messages; i++) producer.send(quorate::message("order"));
  return producer;
}

static void in_child(void (*work)()) {
  int status;
  const pid_t pid = fork();
  if (pid == 0) {
    alarm(120);  // ends the child if a call blocks
    work();
    std::exit(0);
  }
  CHECK(pid > 0 && waitpid(pid, &status, 0) == pid && status == 0);
}

static void static_objects() {
  static quorate::client client;
  static quorate::producer producer = lingering(client, "static");
  // The child destroys its copies of both, which must not affect these.
  in_child([] {});
}

static void at_exit() {
  static quorate_spool_t *spool;
  const std::string dir = std::string(std::getenv("XDG_CONFIG_HOME")) + "/exiting";
  OK(quorate_spool_open(nullptr, dir.c_str(), "atexit", &spool));
  in_child([] {});
  std::atexit([] {
    const std::vector<quorate_message_t> all(messages, text("order"));
    OK(quorate_spool_send(spool, all.data(), all.size(), -1, nullptr));
    in_child([] { _exit(0); });
    OK(quorate_spool_drain(spool, -1));
    OK(quorate_spool_close(spool));
    IS(quorate_spool_close(spool), QUORATE_E_CLOSED);
    CHECK(strstr(quorate_last_error(), "spool was closed") != nullptr);
  });
}

// One object is older than all thread-local values of the library, the other one than some.
static void thread_local_objects() {
  quorate::client client;
  std::thread([&] {
    thread_local std::optional<quorate::producer> oldest;
    const quorate::config first_call;
    thread_local std::optional<quorate::producer> younger;
    oldest = lingering(client, "oldest");
    younger = lingering(client, "younger");
  }).join();
  _exit(0);  // before the client could send anything that the thread has left
}

// The destructor of a key runs last, and again as long as it sets a value.
static void key_destructor() {
  static pthread_key_t key;
  const auto destructor = [](void *value) {
    static int rounds;
    if (++rounds < 3) CHECK(pthread_setspecific(key, value) == 0);
    quorate::client client;
    if (rounds == 3) lingering(client, "key");
  };
  CHECK(pthread_key_create(&key, destructor) == 0);
  std::thread([] { CHECK(pthread_setspecific(key, &key) == 0); }).join();
  std::thread([] {
    const quorate::client used_before;
    CHECK(pthread_setspecific(key, &key) == 0);
  }).join();
}

// The client's thread runs the atexit function, and cannot wait for itself.
static void exit_in_callback() {
  static quorate_client_t *client = connected();
  quorate_producer_t *producer;
  const quorate_message_t message = text("order");
  std::atexit([] { IS(quorate_close(client, -1, nullptr), QUORATE_E_WOULD_BLOCK); });
  const auto exit = [](const quorate_delivery_t *, size_t, void *) { std::exit(0); };
  OK(quorate_producer_open(client, "callback", nullptr, &producer));
  OK(quorate_producer_set_callback(producer, exit, nullptr));
  OK(quorate_producer_send(producer, &message, &producer, -1));
  for (;;) pause();
}

int main() {
  for (auto work : {static_objects, at_exit, thread_local_objects, key_destructor, exit_in_callback}) {
    in_child(work);
  }
  quorate::client client;
  for (const char *topic : {"static", "atexit", "oldest", "younger", "key"}) {
    auto records = client.subscribe(topic, {{"subscribe.from", "earliest"}, {"subscribe.until", "tail"}});
    std::size_t stored = 0;
    while (!records.at_end()) stored += records.next().size();
    CHECK(stored == messages);
  }
}
