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
      if (job.payload() == "throws") throw std::runtime_error(std::to_string(job.attempt()));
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
  while (done == 0) std::this_thread::yield();
  stop = true;
  one.join();
  other.join();
  CHECK(done == 1 && reasons["bad"] == "no such image" && reasons["throws"] == "2");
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
  batch = group.next();
  CHECK(batch[0].attempt() == 2 && batch.ack(0));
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

int main() {
  quorate::client client;
  run_in_threads(client);
  answer_by_hand(client);
  look_up(client);
}
