// No temporary dangles in a C++ value. AddressSanitizer does not see what the library reads, so
// this program reads each part itself, and compares what was stored.

#include <quorate.hpp>

#include "check.h"

// The short one lies inside a std::string, and the long one on the heap.
static const char *const texts[] = {"short", "a text that is too long for a small string"};

static void check_parts(const quorate::message &message, const char *expected) {
  const quorate_message_t raw = message.get();
  CHECK(same(raw.payload, raw.payload_len, expected) && same(raw.key, raw.key_len, expected));
  CHECK(raw.headers_len == 1 && strcmp(raw.headers[0].name, expected) == 0);
  CHECK(same(raw.headers[0].value, raw.headers[0].value_len, expected));
}

static std::vector<quorate::message> messages_of(const char *original) {
  const auto made = [&] { return std::string(original); };
  std::string local = original;
  char buffer[64];
  snprintf(buffer, sizeof buffer, "%s", original);

  std::vector<quorate::message> all;
  all.push_back(quorate::message(made()).key(made()).header(made().c_str(), made()));
  all.emplace_back(made().c_str()).key(made().c_str()).header(original, made().c_str());
  all.emplace_back().payload(local).key(local).header(local.c_str(), local);
  all.emplace_back(buffer).key(buffer).header(buffer, buffer);

  // A copy is independent of its original.
  all.push_back(all[0]);
  all[0].payload("other") = all[1];
  return all;
}

static void messages_own_their_texts(quorate::client &client, const char *expected) {
  const auto messages = messages_of(expected);
  for (const auto &message : messages) check_parts(message, expected);

  const auto first = client.producer("owned").publish_atomic(messages).at(0).offset;
  const quorate::config options{{"subscribe.from", ("offset:" + std::to_string(first)).c_str()}};
  auto consumer = client.subscribe("owned", options);
  std::vector<quorate::record> records;
  while (records.size() < messages.size()) {
    const auto at = consumer.next(1).begin();
    records.push_back(*at);
  }

  for (const auto &record : records) {
    CHECK(record.payload() == expected && record.key() == expected);
    CHECK(record.header(expected) == expected && record.topic() == "owned");
  }
}

static void views_and_moved_strings_cost_no_copy() {
  const std::string_view view = texts[1];
  const auto viewing = quorate::message(view).key({view.data(), 1}).header("name", view);
  const quorate_message_t raw = viewing.get();
  CHECK(raw.payload == view.data() && raw.key == view.data());
  CHECK(raw.headers[0].value == view.data());

  std::string moved = texts[1];
  const char *const bytes = moved.data();
  CHECK(quorate::message(std::move(moved)).get().payload == bytes);
}

static void temporary_ids_are_copied() {
  std::uint8_t named[16] = {};
  CHECK(quorate::message().id(named).get().id == named);

  const auto listed = quorate::message().id({1, 2, 3});
  CHECK(listed.get().id[2] == 3);
}

static void kept_records_do_not_hold_up_their_group(quorate::client &client) {
  auto group = client.group("keeping", {"owned"});
  const auto dropped = group.next()[0];

  std::vector<quorate::record> kept;
  std::atomic<bool> stop{false};
  group.run(stop, [&](quorate::record record) {
    kept.push_back(record);
    stop = kept.size() == 3;
  });
  group.close();

  CHECK(dropped.payload() == texts[0] && kept[2].payload() == texts[0]);
  CHECK(kept[0].attempt() == 2 && kept[0].result_id() == dropped.result_id());
}

int main() {
  quorate::client client;
  for (const char *expected : texts) messages_own_their_texts(client, expected);
  views_and_moved_strings_cost_no_copy();
  temporary_ids_are_copied();
  kept_records_do_not_hold_up_their_group(client);
}
