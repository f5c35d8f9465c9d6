// Small programs as users write them; ../programs.md says what each one does.
#include <atomic>
#include <csignal>
#include <cstdio>
#include <string>

#include <quorate.hpp>

namespace {

std::atomic<bool> is_stopped;

// Blocks the thread until the runner lets it continue.
void block() {
  std::puts("waiting");
  std::fflush(stdout);
  std::getchar();
}

quorate::message with_id(const char *value) {
  return quorate::message(value).id(quorate::message_id{static_cast<std::uint8_t>(value[0])});
}

}  // namespace

int main(int argc, char **argv) {
  if (argc != 3) return 2;
  const std::string program = argv[1];
  const char *name = argv[2];

  quorate::client client;
  auto producer = client.producer((std::string(name) + "-results").c_str());

  if (program == "source") {
    producer.send(quorate::message("result"));
    block();
  } else if (program == "exit") {
    block();
    producer.send(quorate::message("result"));
  } else if (program == "atomic") {
    try {
      producer.publish_atomic({with_id("a"), with_id("b")});
    } catch (const quorate::error &refusal) {
      std::fprintf(stderr, "%s\n", refusal.what());
    }
  } else if (program == "late") {
    quorate::config options;
    options.set("group.handle_timeout_ms", "500");
    client.group(name, {name}, options).run(is_stopped, [](const quorate::record &) { block(); });
  } else if (program == "unanswered") {
    auto group = client.group(name, {name});
    group.next();
    block();
  } else if (program == "worker") {
    std::signal(SIGTERM, [](int) { is_stopped = true; });
    client.group(name, {name}).run(is_stopped, [&](const quorate::record &job) {
      producer.send(quorate::message("result"));
      if (job.payload() == "last") std::raise(SIGTERM);
      if (job.payload() != "quick") block();
    });
  } else {
    return 2;
  }
}
