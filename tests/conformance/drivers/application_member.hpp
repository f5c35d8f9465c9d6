// The member of a consumer group in application_driver.cpp, in each of the three styles.
#ifndef APPLICATION_MEMBER_HPP
#define APPLICATION_MEMBER_HPP

#include <array>
#include <atomic>
#include <condition_variable>
#include <map>
#include <memory>
#include <mutex>
#include <optional>
#include <string>
#include <thread>
#include <utility>
#include <vector>

#include <quorate.hpp>

#include "application_lines.h"

enum class answer { ack, nack, reject };

// Records by their handles.
using taken_records = std::map<std::uint64_t, quorate::record>;

inline void check(quorate_status_t status) {
  if (status < 0) throw quorate::error(status);
}

// How an application gets and answers its records.
class style {
 public:
  virtual ~style() = default;

  virtual taken_records take(quorate::milliseconds wait) = 0;
  virtual void reply_if_request(quorate::client &client, std::uint64_t handle) = 0;
  virtual void give(std::uint64_t handle, answer given) = 0;
  // Gives up the records that have no answer, before the group is closed.
  virtual void stop() = 0;
};

// The styles `single` and `batches`.
class loop final : public style {
 public:
  loop(quorate::group &group, std::size_t records_max, bool commits_on_next)
      : group_(group), records_max_(records_max), commits_on_next_(commits_on_next) {}

  taken_records take(quorate::milliseconds wait) override {
    const auto batch = std::make_shared<quorate::group_batch>(next(wait));

    taken_records records;
    for (const quorate::record &record : *batch) {
      held_.emplace(next_handle_, held{batch, records.size()});
      records.emplace(next_handle_++, record);
    }
    return records;
  }

  void reply_if_request(quorate::client &client, std::uint64_t handle) override {
    const auto &[batch, index] = held_.at(handle);
    const quorate::record request = (*batch)[index];
    if (!request.header(REPLY_TO)) return;

    const quorate_message_t reply = quorate::message(request.payload()).get();
    check(quorate_reply(client.get(), batch->get(), index, &reply, -1, nullptr));
  }

  void give(std::uint64_t handle, answer given) override {
    const auto [batch, index] = held_.at(handle);
    held_.erase(handle);

    if (given == answer::nack) batch->nack(index, "failed");
    if (given == answer::reject) batch->reject(index, "rejected");
    if (given == answer::ack && !commits_on_next_) batch->ack(index);
  }

  void stop() override {
    for (const auto &[handle, record] : std::exchange(held_, {})) {
      if (record.batch->is_owned(record.index)) record.batch->requeue(record.index);
    }
    if (commits_on_next_) check(quorate_consumer_ack_earlier(group_.get()));
  }

 private:
  struct held {
    std::shared_ptr<quorate::group_batch> batch;
    std::size_t index;
  };

  quorate::group_batch next(quorate::milliseconds wait) {
    for (;;) {
      try {
        return group_.next(records_max_, wait);
      } catch (const quorate::error &failure) {
        if (failure.status() != QUORATE_E_GAP) throw;
      }
    }
  }

  quorate::group &group_;
  const std::size_t records_max_;
  const bool commits_on_next_;
  std::uint64_t next_handle_ = 0;
  std::map<std::uint64_t, held> held_;
};

// The style `handlers`: threads that call `group::run`.
class handlers final : public style {
 public:
  explicit handlers(quorate::group &group) : group_(group) {
    for (worker &each : workers_) each.thread = std::thread([this, &each] { work(each); });
  }
  // No thread may use a group while it is destroyed.
  ~handlers() override { stop(); }

  taken_records take(quorate::milliseconds wait) override {
    std::unique_lock lock(mutex_);
    changed_.wait_for(lock, wait, [&] { return !started_.empty() || failure_; });

    if (started_.empty() && failure_) throw *failure_;
    return std::exchange(started_, {});
  }

  // `quorate_reply` needs the batch, which a handler does not get. So this follows the recipe for
  // clients without that function.
  void reply_if_request(quorate::client &client, std::uint64_t handle) override {
    std::unique_lock lock(mutex_);
    const quorate::record &request = *running_.at(handle)->record;
    lock.unlock();

    const auto topic = request.header(REPLY_TO);
    if (!topic) return;
    quorate::message reply(request.payload());
    reply.header("quorate-request", request.header("quorate-request").value());
    reply.id(request.result_id());
    client.publish(std::string(*topic).c_str(), reply);
  }

  // Waits until the library has the answer, so that a later commit includes it.
  void give(std::uint64_t handle, answer given) override {
    std::unique_lock lock(mutex_);
    running_.at(handle)->given = given;
    changed_.notify_all();
    changed_.wait(lock, [&] { return running_.count(handle) == 0; });
  }

  void stop() override {
    std::unique_lock lock(mutex_);
    is_stopped_ = true;
    for (worker &each : workers_) each.ends_run = true;

    // A thread that still waits for records would get those that fail now, and fail them again.
    changed_.wait(lock, [&] { return ended_workers_ + running_.size() == workers_.size(); });
    gives_up_ = true;
    started_.clear();
    changed_.notify_all();
    lock.unlock();

    for (worker &each : workers_) {
      if (each.thread.joinable()) each.thread.join();
    }
  }

 private:
  struct worker {
    std::thread thread;
    // Only the end of `run` shows that it has answered a record, so each handler ends its run.
    std::atomic<bool> ends_run{false};
    std::optional<std::uint64_t> handle;
    const quorate::record *record = nullptr;
    std::optional<answer> given;
  };

  void work(worker &self) {
    std::unique_lock lock(mutex_);
    while (!is_stopped_ && !failure_) {
      self.ends_run = false;
      lock.unlock();
      try {
        group_.run(self.ends_run, [&](const quorate::record &record) { handle(self, record); });
        lock.lock();
      } catch (const quorate::error &failure) {
        lock.lock();
        failure_ = failure;
      }

      if (const auto handle = std::exchange(self.handle, std::nullopt)) running_.erase(*handle);
      changed_.notify_all();
    }

    ended_workers_++;
    changed_.notify_all();
  }

  void handle(worker &self, const quorate::record &record) {
    std::unique_lock lock(mutex_);
    self.ends_run = true;
    self.handle = next_handle_++;
    self.record = &record;
    self.given.reset();
    running_.emplace(*self.handle, &self);
    started_.emplace(*self.handle, record);
    changed_.notify_all();

    changed_.wait(lock, [&] { return self.given || gives_up_; });
    // A handler cannot give its record back without an attempt.
    if (!self.given) throw std::runtime_error("the application ends");
    if (self.given == answer::nack) throw std::runtime_error("failed");
    if (self.given == answer::reject) throw quorate::reject("rejected");
  }

  quorate::group &group_;
  std::mutex mutex_;
  std::condition_variable changed_;
  bool is_stopped_ = false;
  bool gives_up_ = false;
  std::size_t ended_workers_ = 0;
  std::optional<quorate::error> failure_;
  std::uint64_t next_handle_ = 0;
  // The records that `take` has not returned yet.
  taken_records started_;
  std::map<std::uint64_t, worker *> running_;
  std::array<worker, 4> workers_;
};

class member {
 public:
  member(quorate::group group, const std::string &style_name, const std::string &commit_mode)
      : group_(std::move(group)), commits_manually_(commit_mode == "manual") {
    if (commits_manually_) {
      group_.on_notice([this](const quorate_notice_t &notice) { commit_if_revoked(notice); });
    }

    if (style_name == "handlers") {
      style_ = std::make_unique<handlers>(group_);
    } else {
      const std::size_t records_max = style_name == "single" ? 1 : BATCH_RECORDS;
      style_ = std::make_unique<loop>(group_, records_max, commit_mode == "on_next");
    }
  }

  taken_records take(quorate::milliseconds wait) { return style_->take(wait); }

  // A request whose reply fails gets a nack in place of its ack.
  void give(quorate::client &client, std::uint64_t handle, answer given) {
    try {
      if (given == answer::ack) style_->reply_if_request(client, handle);
    } catch (const quorate::error &) {
      style_->give(handle, answer::nack);
      throw;
    }
    style_->give(handle, given);
  }

  void commit() {
    const std::lock_guard lock(committing_);
    const auto earlier = std::exchange(failure_at_notice_, std::nullopt);
    group_.commit();
    if (earlier) throw *earlier;
  }

  void stop() {
    style_->stop();
    if (commits_manually_) commit();
  }

  void close() { group_.close_checked(); }

 private:
  void commit_if_revoked(const quorate_notice_t &notice) {
    if (notice.change != QUORATE_PARTITION_REVOKED) return;

    const std::lock_guard lock(committing_);
    try {
      group_.commit();
    } catch (const quorate::error &failure) {
      failure_at_notice_ = failure;
    }
  }

  quorate::group group_;
  const bool commits_manually_;
  std::mutex committing_;
  // The library reports lost acknowledgements once, so the next `commit` passes this on.
  std::optional<quorate::error> failure_at_notice_;
  std::unique_ptr<style> style_;
};

#endif
