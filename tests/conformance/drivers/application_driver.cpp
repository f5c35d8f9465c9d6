// The application of the search in C++; ../applications.md has the commands.
#include <iostream>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include <quorate.hpp>

#include "application_lines.h"
#include "application_member.hpp"

namespace {

quorate::milliseconds milliseconds_of(const char *text) {
  return quorate::milliseconds(std::stoll(text));
}

quorate::message message_of(const message_fields_t &fields) {
  quorate::message message(fields.value);
  if (fields.key != nullptr) message.key(fields.key);
  if (fields.id != nullptr) message.id(quorate::id_of(fields.id));
  if (fields.delay_ms != 0) message.delay(quorate::milliseconds(fields.delay_ms));
  if (fields.ttl_ms != 0) message.ttl(quorate::milliseconds(fields.ttl_ms));
  return message;
}

std::vector<quorate::message> messages_of(char *rest) {
  std::vector<quorate::message> messages;
  while (rest != nullptr) messages.push_back(message_of(parse_message(field(&rest))));
  return messages;
}

void print(const std::string &handle, const quorate::record &record) {
  print_record(handle.c_str(), record.get(), std::string(record.publisher().value_or("")).c_str());
}

void print(const quorate::batch &batch) {
  std::fputs("records", stdout);
  for (const quorate::record &record : batch) print("", record);
  std::puts("");
}

struct close_requester {
  void operator()(quorate_requester_t *handle) const { quorate_requester_close(handle); }
};

class application {
 public:
  // Prints the result, or throws quorate::error.
  void execute(const std::string &command, char *rest) {
    if (command == "publish") return publish(parse_message(field(&rest)));
    if (command == "atomic") return publish_atomic(rest);
    if (command == "request") return request(rest);
    if (command == "next") return next(milliseconds_of(field(&rest)));
    if (command == "table") return print(client_.table(field(&rest)).records());
    if (command == "take") return take(milliseconds_of(field(&rest)));

    change(command, rest);
    std::puts("ok");
  }

  // Returns the status of the program.
  int close() {
    int status = 0;
    const auto attempt = [&](auto call) {
      try {
        call();
      } catch (const quorate::error &failure) {
        std::fprintf(stderr, "%s\n", failure.what());
        status = 1;
      }
    };

    if (member_) attempt([&] { member_->stop(); });
    if (member_) attempt([&] { member_->close(); });
    subscription_.reset();
    requester_.reset();
    if (spool_) attempt([&] { spool_->close(); });
    if (producer_) attempt([&] { producer_->close(); });
    attempt([&] { client_.close(); });
    return status;
  }

 private:
  // Executes a command whose result is `ok`.
  void change(const std::string &command, char *rest) {
    if (command == "producer") return open_producer(rest);
    if (command == "send") return send(messages_of(rest));
    if (command == "spool") return open_spool(rest);
    if (command == "append") return void(spool_.value().send_all(messages_of(rest)));
    if (command == "drain") return drain(milliseconds_of(field(&rest)));
    if (command == "subscribe") return subscribe(rest);
    if (command == "join") return join(rest);
    if (command == "ack") return give(rest, answer::ack);
    if (command == "nack") return give(rest, answer::nack);
    if (command == "reject") return give(rest, answer::reject);
    if (command == "commit") return member_.value().commit();
    fail("unknown command");
  }

  void open_producer(char *rest) {
    const char *topic = field(&rest);
    const char *name = field(&rest);

    quorate::config options;
    if (*name != '\0') options.set("producer.name", name);
    producer_ = client_.producer(topic, options);
    topic_ = topic;
  }

  void publish(const message_fields_t &fields) {
    const quorate_delivery_t receipt =
        fields.condition == NO_CONDITION ? send_and_wait(message_of(fields)) : publish_if(fields);
    print_stored(&receipt);
  }

  quorate_delivery_t send_and_wait(const quorate::message &message) {
    producer_.value().send(message, this);

    const quorate_delivery_t report = producer_->poll(1, quorate::for_ever).at(0);
    if (report.status == QUORATE_OK) return report;
    throw quorate::error(report.status, report.outcome, quorate_strerror(report.status));
  }

  // Only the client publishes a single message with a condition.
  quorate_delivery_t publish_if(const message_fields_t &fields) {
    const quorate::message message = message_of(fields);
    const quorate_message_t raw = message.get();
    const auto call = fields.condition == EXPECT_END ? quorate_publish_at : quorate_publish_after;

    quorate_delivery_t receipt{};
    check(call(client_.get(), topic_.c_str(), &raw, fields.expected_offset, -1, &receipt));
    return receipt;
  }

  void publish_atomic(char *rest) {
    const message_fields_t first = parse_message(field(&rest));
    std::vector<quorate::message> messages = messages_of(rest);
    messages.insert(messages.begin(), message_of(first));

    std::optional<std::uint64_t> end;
    if (first.condition == EXPECT_NEWEST) fail("an atomic batch has no condition `newest`");
    if (first.condition == EXPECT_END) end = first.expected_offset;
    print_stored(&producer_.value().publish_atomic(messages, end).at(0));
  }

  void send(const std::vector<quorate::message> &messages) {
    for (const quorate::message &message : messages) {
      try {
        producer_.value().send(message);
      } catch (const quorate::error &failure) {
        if (&message == &messages.front()) throw;
        throw quorate::error(failure.status(), QUORATE_OUTCOME_UNKNOWN, failure.what());
      }
    }
  }

  void open_spool(char *rest) {
    const char *directory = field(&rest);
    if (spool_) fail("the application has a spool already");
    spool_.emplace(directory, field(&rest));
  }

  void drain(quorate::milliseconds wait) {
    if (!spool_.value().drain(wait)) throw quorate::error(QUORATE_E_WAIT_TIMEOUT);
  }

  void request(char *rest) {
    const char *topic = field(&rest);
    const char *replies = field(&rest);
    const std::int32_t timeout_ms = std::stoi(field(&rest));
    const quorate::message message = message_of(parse_message(field(&rest)));

    if (!requester_ || reply_topic_ != replies) {
      quorate_requester_t *opened = nullptr;
      check(quorate_requester_open(client_.get(), replies, &opened));
      requester_.reset(opened);
      reply_topic_ = replies;
    }

    const quorate_message_t raw = message.get();
    quorate_batch_t *reply = nullptr;
    check(quorate_request(requester_.get(), topic, &raw, timeout_ms, &reply));
    std::printf("reply\t%s\n", std::string(quorate::batch(reply)[0].payload()).c_str());
  }

  void subscribe(char *rest) {
    const char *topics = field(&rest);
    const char *until = field(&rest);
    subscription_.reset();

    quorate::config options{{"subscribe.from", "earliest"}};
    if (*until != '\0') options.set("subscribe.until", until);
    subscription_ = client_.subscribe(topics, options);
  }

  void next(quorate::milliseconds wait) {
    try {
      const quorate::batch batch = subscription_.value().next(SUBSCRIPTION_RECORDS, wait);
      if (subscription_->at_end()) return void(std::puts("end"));
      print(batch);
    } catch (const quorate::error &failure) {
      if (failure.status() != QUORATE_E_GAP) throw;
      std::puts("gap");
    }
  }

  void join(char *rest) {
    const char *group = field(&rest);
    const char *topic = field(&rest);
    const char *style_name = field(&rest);
    if (member_) fail("the application joins once");

    quorate::config options;
    std::string commit_mode;
    while (rest != nullptr) {
      char *value = field(&rest);
      const std::string name = field_before("=", &value);
      options.set(("group." + name).c_str(), value);
      if (name == "commit") commit_mode = value;
    }
    member_.emplace(client_.group(group, {topic}, options), style_name, commit_mode);
  }

  void take(quorate::milliseconds wait) {
    const taken_records records = member_.value().take(wait);

    std::fputs("records", stdout);
    for (const auto &[handle, record] : records) print(std::to_string(handle), record);
    std::puts("");
  }

  void give(char *rest, answer given) {
    member_.value().give(client_, std::stoull(field(&rest)), given);
  }

  quorate::client client_;
  std::optional<quorate::producer> producer_;
  std::string topic_;
  std::optional<quorate::spool> spool_;
  std::unique_ptr<quorate_requester_t, close_requester> requester_;
  std::string reply_topic_;
  std::optional<quorate::consumer> subscription_;
  std::optional<member> member_;
};

std::optional<application> static_application;

void print(const quorate::error &failure) {
  print_error(failure.status(), failure.outcome(), failure.what());
}

}  // namespace

int main(int argc, char **argv) {
  std::setvbuf(stdout, nullptr, _IOLBF, 0);
  std::optional<application> local_application;
  auto &chosen = argc > 1 && is(argv[1], "static") ? static_application : local_application;

  try {
    chosen.emplace();
  } catch (const quorate::error &failure) {
    print(failure);
    return 1;
  }
  std::puts("ok");

  for (std::string line; std::getline(std::cin, line) && line != "end\tclose";) {
    if (line == "end\treturn") return 0;
    if (line == "end\texit") std::exit(0);

    char *rest = line.data();
    const std::string command = field(&rest);
    try {
      chosen->execute(command, rest);
    } catch (const quorate::error &failure) {
      print(failure);
    }
  }
  return chosen->close();
}
