// A timeout of -1 ms is no limit, as in C, except in `next` and `poll`.

#include <quorate.hpp>

#include "check.h"

using quorate::message;

constexpr quorate::milliseconds NO_LIMIT{-1};

static void manage_topics(quorate::client &client) {
  client.ping(NO_LIMIT);
  client.create_topic("stock", {{"topic.storage", "compacted"}}, NO_LIMIT);
  client.create_topic("scratch", NO_LIMIT);
  client.alter_topic("scratch", {{"topic.partitions", "2"}}, NO_LIMIT);
  CHECK(!client.topics(NO_LIMIT).empty() && !client.topic("scratch", NO_LIMIT).empty());
  client.delete_topic("scratch", NO_LIMIT);
}

static void publish(quorate::client &client) {
  client.publish("tasks", message("published"), NO_LIMIT);

  auto producer = client.producer("tasks", {{"producer.linger_us", "10m"}});
  producer.send(message("flushed"), nullptr, NO_LIMIT);
  producer.flush(NO_LIMIT);
  producer.send(message("closed"));
  producer.close_checked(NO_LIMIT);

  quorate::spool spool((std::string(getenv("XDG_CONFIG_HOME")) + "/tasks").c_str(), "tasks");
  spool.send(message("spooled"), NO_LIMIT);
  CHECK(spool.drain(NO_LIMIT));
}

static void consume(quorate::client &client) {
  auto group = client.group("workers", {"tasks"});
  CHECK(group.next().ack_wait(NO_LIMIT));
  CHECK(group.next().ack());
  group.commit(NO_LIMIT);
  group.close_checked(NO_LIMIT);

  auto table = client.table("stock", NO_LIMIT);
  auto producer = client.producer("stock");
  producer.send(message("3").key("pears"));
  while (table.size() == 0) CHECK(table.changed(NO_LIMIT));
}

static void poll_after_the_deadline(quorate::client &client) {
  client.create_topic("idle");
  auto group = client.group("idlers", {"idle"});

  for (const auto left : {NO_LIMIT, 2 * NO_LIMIT}) {
    CHECK(client.producer("idle").poll(1, left).empty());
    CHECK(client.subscribe("idle").next(1, left).empty());
    CHECK(group.next(1, left).empty());
  }
}

int main() {
  quorate::client client(NO_LIMIT);
  manage_topics(client);
  publish(client);
  consume(client);
  poll_after_the_deadline(client);
  client.close_checked(NO_LIMIT);
}
