// The driver of the C++ classes. Each operation returns how many of its results are correct.

#include <atomic>
#include <map>
#include <quorate.hpp>
#include <string_view>

#include "task.h"

namespace {

quorate::message message_of(const task_t &task, size_t number) {
  return quorate::message(std::string_view(payload_of(&task, number), task.size));
}

size_t send_plain(quorate::client &client, const task_t &task) {
  auto producer = client.producer(task.topic);
  for (size_t number = 0; number < task.count; number++) producer.send(message_of(task, number));
  producer.flush();
  return client.stats().messages_acked;
}

size_t send_headers(quorate::client &client, const task_t &task) {
  auto producer = client.producer(task.topic);
  for (size_t number = 0; number < task.count; number++) {
    producer.send(message_of(task, number)
                      .header("type", "order.paid")
                      .header("tenant", "north")
                      .header("schema", "7")
                      .header("source", "shop"));
  }
  producer.flush();
  return client.stats().messages_acked;
}

size_t read_plain(quorate::client &client, const task_t &task) {
  auto consumer = client.subscribe(task.topic, {{"subscribe.from", "earliest"}});
  size_t correct = 0;
  for (size_t taken = 0; taken < task.count;) {
    for (const auto record : consumer.next()) {
      correct += record.payload().size() == task.size;
      taken++;
    }
  }
  return correct;
}

size_t run_group(quorate::client &client, const task_t &task, const char *order) {
  auto member = client.group(task.topic, {task.topic}, {{"group.order", order}});
  std::atomic<bool> stop{false};
  size_t handled = 0;
  size_t correct = 0;

  member.run(stop, [&](quorate::record job) {
    correct += job.payload().size() == task.size;
    if (++handled == task.count) stop = true;
  });
  member.close_checked();
  return correct;
}

size_t group(quorate::client &client, const task_t &task) {
  return run_group(client, task, "partition");
}

size_t queue(quorate::client &client, const task_t &task) {
  return run_group(client, task, "none");
}

const std::map<std::string_view, size_t (*)(quorate::client &, const task_t &)> OPERATIONS = {
    {"send", send_plain}, {"send-headers", send_headers}, {"read", read_plain},
    {"group", group},     {"queue", queue},
};

void measure(const task_t &task) {
  const auto operation = OPERATIONS.find(task.operation);
  if (operation == OPERATIONS.end()) fail("there is no such operation", task.operation);
  quorate::client client;

  mark();
  check_count(&task, operation->second(client, task));
  mark();
}

}  // namespace

int main(int argc, char **argv) {
  const task_t task = task_from_arguments(argc, argv);
  try {
    measure(task);
  } catch (const quorate::error &error) {
    fail("a call of the library has failed", error.what());
  }
  free(task.text);
}
