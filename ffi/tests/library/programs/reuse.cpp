// Sends messages more than once. A process warns only once, so each case has its own:
//
//   reuse ordinary     everything that must give no warning
//   reuse PART WAY     copies a buffer as PART, and sends the message several times in this WAY

#include <map>
#include <thread>

#include <quorate.hpp>

#include "check.h"

using quorate::message;
using sender = std::function<void(const message &)>;

static const char *const TOPIC = "readings";
enum { SENDS = 3, MISSING_PARTITION = 7 };

template <typename Call>
static bool fails(Call call) {
  try {
    call();
  } catch (const quorate::error &) {
    return true;
  }
  return false;
}

// The buffers are gone when it returns, so AddressSanitizer reports a later look at them.
static message copy_of_a_buffer(const std::string &part) {
  char array[] = "reading";
  std::string string = "a reading that is too long for a small string";

  if (part == "array") return message(array);
  if (part == "string") return message(string);
  if (part == "pointer") return message().payload(string.data());
  if (part == "key") return message("constant").key(string);
  if (part == "header") return message("constant").header("name", array).header("other", "");
  CHECK(part == "header-name");
  return message("constant").header(array, {"constant", 8});
}

static void send_parts_that_cannot_be_stale(const sender &send) {
  const std::string constant = "constant";
  const char *literal = "literal";
  std::string buffer = "buffer";
  const std::string_view view = buffer;
  const message unchanged[] = {
      message("literal").key(literal).header(literal, "literal"),
      message(constant).key(constant).header(constant.c_str(), constant),
      message(buffer + "!").key(buffer + "!").header("name", buffer + "!"),
      message(view).key(view).header("name", view),
      message(buffer).key(buffer).payload(view).key(view),
      message(buffer).key(buffer).payload("literal").key(constant),
  };

  message set_again;
  for (int i = 0; i < SENDS; i++) {
    for (const auto &one : unchanged) send(one);
    send(set_again.payload(buffer).key(buffer));
    send(message(buffer).header(buffer.data(), buffer));
  }
}

static void fan_out(quorate::client &client) {
  client.create_topic("wide", {{"topic.partitions", "2"}});
  auto wide = client.producer("wide");
  auto audit = client.producer("audit");
  auto one = copy_of_a_buffer("string");

  for (const char *topic : {TOPIC, "archive"}) client.publish(std::string(topic).c_str(), one);
  std::thread beside([&] { audit.send(one); });
  client.producer("billing").publish_atomic({one, one});
  beside.join();
  for (const unsigned partition : {0u, 1u}) wide.send(one.partition(partition));
}

static void retry(quorate::client &client) {
  const auto refused = copy_of_a_buffer("string").partition(MISSING_PARTITION);
  for (int i = 0; i < SENDS; i++) CHECK(fails([&] { client.publish(TOPIC, refused); }));

  // Its messages are accepted, and expire while they linger.
  auto expiring = client.producer(
      TOPIC, {{"producer.linger_us", "10m"}, {"producer.delivery_timeout_ms", "50"}});
  auto lost = copy_of_a_buffer("string");
  for (int i = 0; i < SENDS; i++) {
    expiring.send(lost, &lost);
    CHECK(expiring.poll(1, quorate::for_ever).at(0).status < 0);
  }
  for (int i = 0; i < SENDS; i++) {
    expiring.send(lost);
    OK(quorate_producer_add_failure(expiring.get(), 1, QUORATE_E_OVERLOADED, "planted"));
    CHECK(fails([&] { expiring.flush(); }));
  }
}

static void print(std::int32_t, const char *, const char *line, void *) { puts(line); }

int main(int argc, char **argv) {
  if (getenv("LOG_TO_STDOUT") != nullptr) OK(quorate_set_log(print, nullptr, QUORATE_LOG_WARN));

  quorate::client client;
  auto producer = client.producer(TOPIC);
  quorate::spool spool((std::string(getenv("XDG_CONFIG_HOME")) + "/spool").c_str(), TOPIC);
  const std::map<std::string, sender> ways = {
      {"send", [&](const message &one) { producer.send(one); }},
      {"try_send", [&](const message &one) { CHECK(producer.try_send(one)); }},
      {"atomic", [&](const message &one) { producer.publish_atomic({one}); }},
      {"publish", [&](const message &one) { client.publish(TOPIC, one); }},
      {"spool", [&](const message &one) { spool.send(one); }},
      {"spool-all", [&](const message &one) { spool.send_all({one}); }},
      {"new-producer", [&](const message &one) { client.producer(TOPIC).send(one); }},
      {"two-threads",
       [&](const message &one) {
         std::thread beside([&] { client.publish("archive", one); });
         producer.send(one);
         beside.join();
       }},
  };

  if (argc == 3) {
    for (const auto &one : {copy_of_a_buffer(argv[1]), copy_of_a_buffer(argv[1])}) {
      for (int i = 0; i < SENDS; i++) ways.at(argv[2])(one);
    }
    return 0;
  }

  for (const auto &way : ways) send_parts_that_cannot_be_stale(way.second);
  fan_out(client);
  retry(client);
}
