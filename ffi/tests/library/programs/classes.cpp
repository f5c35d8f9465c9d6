// The C++ classes for consumer groups and tables.

#include <map>
#include <thread>

#include <quorate.hpp>

#include "check.h"

using namespace std::chrono_literals;

static void run_in_threads(quorate::client &client) {
  client.create_topic("jobs");
  client.create_topic("failed");
  client.publish("jobs", quorate::message("tomorrow").delay(24h));
  for (const char *job : {"bad", "throws", "good"}) client.publish("jobs", quorate::message(job));
  auto failed = client.subscribe("failed");
  auto group = client.group("resize", {"jobs"},
                            {{"group.order", "none"},
                             {"group.dead_letter", "failed"},
                             {"group.retry_attempts_max", "2"},
                             {"group.retry_backoff_ms", "1"}});
  std::atomic<bool> stop{false};
  std::atomic<int> done{0};
  const auto work = [&] {
    group.run(stop, [&](quorate::record job) {
      if (job.payload() == "bad") throw quorate::reject("no such image");
      try {
        if (job.payload() == "throws") throw std::runtime_error(std::to_string(job.attempt()));
      } catch (const std::exception &) {
        std::throw_with_nested(std::runtime_error("attempt"));
      }
      CHECK(job.payload() == "good");
      done++;
    });
  };
  std::thread one(work), other(work);
  std::map<std::string, std::string> reasons;
  while (reasons.size() < 2) {
    for (const auto letter : failed.next()) {
      reasons[std::string(letter.payload())] = letter.header("quorate-why").value();
    }
  }
  while (done == 0) std::this_thread::sleep_for(1ms);
  stop = true;
  one.join();
  other.join();
  CHECK(done == 1 && reasons["bad"] == "no such image" && reasons["throws"] == "attempt: 2");
}

static void answer_by_hand(quorate::client &client) {
  client.publish("orders", quorate::message("apples"));
  auto group = client.group("billing", {"orders"}, {{"group.commit", "manual"}});
  int assigned = 0;
  group.on_notice([&](const quorate_notice_t &notice) {
    assigned += notice.change == QUORATE_PARTITION_ASSIGNED;
  });
  auto batch = group.next();
  CHECK(assigned == 1 && batch.is_owned(0) && batch.extend(0) && batch.nack(0, "later", 1ms));
  const auto id = batch[0].result_id();
  batch = group.next();
  CHECK(batch[0].attempt() == 2 && batch.ack(0));
  CHECK(id == batch[0].result_id() && id == batch[0].derived_id_for("billing"));
  CHECK(id != batch[0].derived_id_for("shipping") && id != batch[0].result_id(1));
  group.commit();
  CHECK(group.assignment().find("\"offset\":1") != std::string::npos && group.lag() == 0);
  batch = group.next(10, 0ms);
  CHECK(batch.empty() && batch.ack());
  group.leave();
}

static void look_up(quorate::client &client) {
  client.create_topic("prices", {{"topic.storage", "compacted"}});
  auto prices = client.table("prices");
  CHECK(prices.changed() && !prices.changed(0ms) && prices.find("pears").empty());
  client.publish("prices", quorate::message("2").key("pears"));
  CHECK(prices.changed() && prices.find("pears")[0].payload() == "2");
  CHECK(prices.size() == 1 && prices.records().size() == 1);
}

static void spool_readings(quorate::client &client) {
  const std::string dir = std::string(std::getenv("XDG_CONFIG_HOME")) + "/spool";
  quorate::spool spool(dir.c_str(), "readings");
  CHECK(spool.send(quorate::message("a")) == 0);
  CHECK(spool.send_all({quorate::message("b"), quorate::message("c").key("k")}) == 1);
  CHECK(spool.accepted() == 3 && spool.drain());
  CHECK(spool.status().find("\"waiting\":0") != std::string::npos);
  CHECK(client.subscribe("readings", {{"subscribe.from", "offset:2"}}).next()[0].payload() == "c");

  quorate_spool_t *const handle = spool.get(), *other = nullptr;
  IS(quorate_spool_open(nullptr, dir.c_str(), "readings", &other), QUORATE_E_SPOOL_LOCKED);
  IS(quorate_spool_open(nullptr, nullptr, "readings", &other), QUORATE_E_INVALID_ARGUMENT);
  IS(quorate_spool_send(handle, nullptr, 1, 0, nullptr), QUORATE_E_INVALID_ARGUMENT);
  IS(quorate_spool_status(handle, nullptr), QUORATE_E_INVALID_ARGUMENT);
  spool.close();
  IS(quorate_spool_drain(handle, 0), QUORATE_E_CLOSED);
  IS(quorate_spool_close(handle), QUORATE_E_CLOSED);

  // Without options it knows no broker.
  quorate::spool offline(dir.c_str(), "readings", quorate::config());
  CHECK(offline.send(quorate::message("d")) == 3 && !offline.drain(0ms) && !offline.drain(1ms));
}

static void resume_and_repeat(quorate::client &client) {
  for (const char *line : {"a", "b"}) client.publish("lines", quorate::message(line));
  auto lines = client.subscribe("lines", {{"subscribe.from", "earliest"}});
  const std::string start = lines.position();
  const auto batch = lines.next();
  const std::string after = batch[0].advance(start);
  auto resumed = client.subscribe("lines", {{"subscribe.position", after.c_str()}});
  CHECK(resumed.next()[0].payload() == "b");

  CHECK(batch[0].derived_id() != batch[0].derived_id(1));
  const auto copy = quorate::message("copy").id(batch[0].derived_id_for("copier"));
  quorate::message_id id{};
  IS(quorate_batch_result_id_at(batch.get(), 0, 0, id.data()), QUORATE_E_INVALID_ARGUMENT);
  const auto first = client.publish("copies", copy), again = client.publish("copies", copy);
  CHECK(quorate::offset_of(first) == 0u && quorate::term_of(first) && quorate::timestamp_of(first));
  CHECK((again.flags & QUORATE_DUPLICATE) != 0 && quorate::offset_of(again) == 0u);
  const bool has_time = (again.flags & QUORATE_NO_TIMESTAMP) == 0;
  CHECK(quorate::timestamp_of(again) == (has_time ? quorate::timestamp_of(first) : std::nullopt));

  auto unconfirmed = client.producer("copies", {{"producer.ack", "none"}});
  unconfirmed.send(quorate::message("lost or not"), &unconfirmed);
  const auto report = unconfirmed.poll(1, quorate::for_ever).at(0);
  CHECK(report.flags == (QUORATE_NO_OFFSET | QUORATE_NO_TIMESTAMP));
  CHECK(!quorate::offset_of(report) && !quorate::term_of(report) && !quorate::timestamp_of(report));
}

static void publish_together(quorate::client &client) {
  client.create_topic("accounts", {{"topic.partitions", "4"}});
  auto producer = client.producer("accounts");
  const auto receipts =
      producer.publish_atomic({quorate::message("a").key("k"), quorate::message("b")}, 0u);
  CHECK(receipts.at(1).offset == 1 && receipts.at(1).partition == producer.partition_of("k"));
}

template <typename Call>
static quorate_status_t status_of(Call call) {
  try {
    call();
  } catch (const quorate::error &failure) {
    return failure.status();
  }
  return QUORATE_OK;
}

static void make_ids() {
  CHECK(quorate::id_of(std::string(200, 'x')) ==
        quorate::id_of("a4820d40-cb19-5c7e-8ef3-e16d7d1d063a"));
  CHECK(quorate::id_of(std::string(200, 'x'))[0] == 0xa4);
  IS(status_of([] { quorate::id_of(""); }), QUORATE_E_INVALID_ARGUMENT);
}

static void wait_after_the_deadline(quorate::client &client) {
  auto consumer = client.subscribe("orders");
  for (const auto left : {-1ms, -50ms}) CHECK(consumer.next(1, left).empty());
}

static void throw_within_a_batch(quorate::client &client, const char *order) {
  client.producer(order).publish_atomic(std::vector(5, quorate::message("job")));
  auto group = client.group(order, {order}, {{"group.order", order}});
  try {
    auto batch = group.next(5);
    CHECK(batch.size() == 5 && batch.ack(0) && batch.requeue(4));
    throw std::runtime_error(std::string(batch[1].payload()));
  } catch (const std::runtime_error &) {
  }

  for (std::uint64_t offset = 1; offset < 5; offset++) {
    auto batch = group.next();
    CHECK(batch[0].attempt() == (batch[0].offset() == 1 ? 2u : 1u) && batch.ack());
    CHECK(strcmp(order, "none") == 0 || batch[0].offset() == offset);
  }
  group.leave_checked();
}

static void close_after_losses() {
  quorate::client client;
  auto group = client.group("late", {"orders"},
                            {{"group.order", "none"}, {"group.handle_timeout_ms", "1s"}});
  auto late = group.next();
  while (late.is_owned(0)) std::this_thread::sleep_for(10ms);
  CHECK(!late.ack());
  IS(status_of([&] { group.close_checked(); }), QUORATE_E_STALE_GENERATION);

  const auto losing = [&] {
    auto producer = client.producer(
        "orders", {{"producer.linger_us", "10m"}, {"producer.delivery_timeout_ms", "50"}});
    producer.send(quorate::message("expires"));
    while (producer.in_flight() > 0) std::this_thread::sleep_for(10ms);
    return producer;
  };
  IS(status_of([&] { losing().close_checked(); }), QUORATE_E_CLOSED);
  const auto open = losing();
  IS(status_of([&] { client.close_checked(); }), QUORATE_E_CLOSED);
}

int main() {
  quorate::client client;
  client.ping();
  CHECK(client.state() == QUORATE_STATE_CONNECTED);
  resume_and_repeat(client);
  CHECK(client.stats().messages_acked > 0 && client.stats().records_received > 0);
  run_in_threads(client);
  answer_by_hand(client);
  look_up(client);
  publish_together(client);
  spool_readings(client);
  make_ids();
  wait_after_the_deadline(client);
  for (const char *order : {"none", "partition"}) throw_within_a_batch(client, order);
  close_after_losses();
  client.close_checked();
}
