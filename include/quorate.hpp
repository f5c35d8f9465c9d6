// quorate.hpp: C++ classes over quorate.h, for C++17 and later. Header-only.
//
// A class with a handle can be moved but not copied, and its destructor closes the handle.
// A failed call throws quorate::error. If there is no buffer space, report or record in time,
// `try_send`, `poll` and `next` do not throw: their result shows it. Objects may be static or
// thread_local. The destructors of clients, producers and groups wait at most 5 s for the brokers.
// They cannot throw, so they warn of a loss on standard error. `close` of a client or a producer
// throws, as `close_checked` of a group does.
//
// What a value owns:
// - A `message` owns a copy of each std::string, C string and message_id, so it can be made from
//   temporaries. A temporary std::string is moved. A message only borrows a std::string_view, and a
//   named array that is given to `id`: their bytes must live until the message is sent.
// - A `config` owns a copy of each option.
// - A `record` shares its batch's memory and handle, so it may outlive the batch. To acknowledge or
//   reject it, you need the `group_batch`.
// - The result of `payload()`, `key()`, `header()` or `get()` owns nothing. It is valid while its
//   record or message lives.
//
// The introduction of quorate.h gives the rules for timeouts, threads, exit, signals and forks.

#ifndef QUORATE_HPP
#define QUORATE_HPP

#include <array>
#include <atomic>
#include <chrono>
#include <cstdint>
#include <exception>
#include <functional>
#include <initializer_list>
#include <memory>
#include <optional>
#include <stdexcept>
#include <string>
#include <string_view>
#include <type_traits>
#include <utility>
#include <vector>

#include <quorate.h>

namespace quorate {

using milliseconds = std::chrono::milliseconds;

// A timeout without a limit; the client's own timeouts still apply. So is -1 ms, as in C, except in
// `next` and `poll`. Any other negative timeout has expired, like the time until a past deadline.
// That time can happen to be -1 ms, so pass a computed timeout as `std::max(left, 0ms)`.
inline constexpr milliseconds for_ever = milliseconds::max();

// The id of a message: a UUID in the byte order of its text.
using message_id = std::array<std::uint8_t, 16>;

// The parts of a report that may be unknown.
inline std::optional<std::uint64_t> offset_of(const quorate_delivery_t &report) {
  if ((report.flags & QUORATE_NO_OFFSET) != 0) return std::nullopt;
  return report.offset;
}
inline std::optional<std::uint64_t> term_of(const quorate_delivery_t &report) {
  if (report.term == 0) return std::nullopt;
  return report.term;
}
inline std::optional<std::chrono::system_clock::time_point> timestamp_of(
    const quorate_delivery_t &report) {
  if (report.term == 0) return std::nullopt;
  return std::chrono::system_clock::time_point(std::chrono::microseconds(report.timestamp_us));
}

// The error of a failed call.
class error : public std::exception {
 public:
  explicit error(quorate_status_t status)
      : status_(status),
        outcome_(quorate_last_error_outcome()),
        text_(quorate_last_error()) {}
  error(quorate_status_t status, std::uint8_t outcome, std::string text)
      : status_(status), outcome_(outcome), text_(std::move(text)) {}

  const char *what() const noexcept override { return text_.c_str(); }
  // QUORATE_E_...
  quorate_status_t status() const noexcept { return status_; }
  bool retryable() const noexcept { return quorate_status_retryable(status_) != 0; }
  // QUORATE_OUTCOME_...: whether the request took effect.
  std::uint8_t outcome() const noexcept { return outcome_; }

 private:
  quorate_status_t status_;
  std::uint8_t outcome_;
  std::string text_;
};

namespace detail {

inline void check(quorate_status_t status) {
  if (status < 0) throw error(status);
}

inline std::int32_t count(milliseconds timeout) {
  constexpr auto most = milliseconds(0x7fffffff);
  if (timeout == for_ever || timeout == milliseconds(-1)) return -1;
  if (timeout < milliseconds(0)) return 0;
  return static_cast<std::int32_t>((timeout < most ? timeout : most).count());
}

// Loops pass `next` and `poll` the time until their deadline, which can happen to be -1 ms.
inline std::int32_t count_for_poll(milliseconds timeout) {
  return timeout < milliseconds(0) ? 0 : count(timeout);
}

inline void check_report(const quorate_close_report_t &report) {
  if (report.abandoned == 0) return;
  throw error(QUORATE_E_CLOSED, QUORATE_OUTCOME_UNKNOWN,
              "closed with " + std::to_string(report.abandoned) +
                  " messages that have no receipt; they may be stored, so repeat them with ids");
}

inline bool nothing_yet(quorate_status_t status) {
  return status == QUORATE_E_WOULD_BLOCK || status == QUORATE_E_WAIT_TIMEOUT;
}

// Whether an answer came in time.
inline bool counted(quorate_status_t status) {
  if (status == QUORATE_E_STALE_GENERATION) return false;
  check(status);
  return true;
}

struct close_client {
  void operator()(quorate_client_t *handle) const noexcept { quorate_close(handle, 5000, nullptr); }
};
struct close_producer {
  void operator()(quorate_producer_t *handle) const noexcept {
    quorate_producer_close(handle, 5000, nullptr);
  }
};
struct close_consumer {
  void operator()(quorate_consumer_t *handle) const noexcept { quorate_consumer_close(handle, 0); }
};
struct close_member {
  void operator()(quorate_consumer_t *handle) const noexcept {
    quorate_consumer_close(handle, 5000);
  }
};
struct close_table {
  void operator()(quorate_table_t *handle) const noexcept { quorate_table_close(handle); }
};
struct close_spool {
  void operator()(quorate_spool_t *handle) const noexcept { quorate_spool_close(handle); }
};
struct free_batch {
  void operator()(quorate_batch_t *handle) const noexcept { quorate_batch_free(handle); }
};
struct free_config {
  void operator()(quorate_config_t *handle) const noexcept { quorate_config_free(handle); }
};
struct free_string {
  void operator()(char *text) const noexcept { quorate_string_free(text); }
};

inline std::string taken(char *text) {
  std::unique_ptr<char, free_string> owned(text);
  return text == nullptr ? std::string() : std::string(text);
}

// The text of an exception, followed by those that std::throw_with_nested has put into it.
inline std::string with_causes(const std::exception &failure) {
  std::string text = failure.what();
#if defined(__cpp_rtti)
  const auto *nested = dynamic_cast<const std::nested_exception *>(&failure);
  try {
    if (nested != nullptr && nested->nested_ptr()) nested->rethrow_nested();
  } catch (const std::exception &cause) {
    text += ": " + with_causes(cause);
  } catch (...) {
    text += ": an exception of an unknown type";
  }
#endif
  return text;
}

// Selects everything that converts to a std::string_view, but is none.
template <typename Text>
using if_copied = std::enable_if_t<std::is_convertible_v<Text, std::string_view> &&
                                       !std::is_same_v<std::decay_t<Text>, std::string_view>,
                                   int>;

// Whether an argument is a buffer that the program can fill again: a `char *`, or a named array or
// object that is not const.
template <typename Text>
inline constexpr bool is_buffer =
    std::is_pointer_v<std::decay_t<Text>>
        ? std::is_same_v<std::decay_t<Text>, char *>
        : std::is_lvalue_reference_v<Text> && !std::is_const_v<std::remove_reference_t<Text>>;

// A hash of where a message goes. It is never 0.
using destination = std::uint64_t;

inline destination mixed(destination to, std::uint64_t part) {
  // The multiplier of Fibonacci hashing.
  return ((to ^ (to >> 32)) + 2 * part) * 0x9e3779b97f4a7c15u | 1;
}

inline destination destination_of(const void *handle, std::string_view topic = {}) {
  return mixed(std::hash<std::string_view>()(topic), reinterpret_cast<std::uintptr_t>(handle));
}

// Counts the failures of accepted messages that the program has got. A send after one is a retry.
inline std::atomic<std::uint32_t> reported_failures{0};

// A text that a message owns. The buffer that it came from may be gone, so nothing compares them.
class owned_text {
 public:
  owned_text(std::string &&text, bool buffer) : bytes(std::move(text)), is_from_buffer(buffer) {}

  bool was_sent(destination to) const {
    for (const auto &earlier : sent_) {
      if (earlier.load(std::memory_order_relaxed) == entry_of(to)) return true;
    }
    return false;
  }
  void note_sent(destination to) {
    // Only the last entry is replaced, so that a loop over more destinations is noticed too.
    std::size_t at = 0;
    while (at + 1 < sent_.size() && sent_[at].load(std::memory_order_relaxed) != 0) at++;
    sent_[at].store(entry_of(to), std::memory_order_relaxed);
  }

  const std::string bytes;
  bool is_from_buffer;

 private:
  // A cast would get GCC's -Wuseless-cast where both types have 64 bits.
  static std::size_t entry_of(destination to) { return to & SIZE_MAX; }

  // Threads may send one message at once. An entry that they overwrite only delays the warning.
  std::array<std::atomic<std::size_t>, 4> sent_{};
};

// Copies of a message share its texts, which so keep their addresses.
using shared_text = std::shared_ptr<owned_text>;

inline shared_text shared(std::string &&text) {
  return std::make_shared<owned_text>(std::move(text), false);
}
template <typename Text>
shared_text shared(Text &&text) {
  const std::string_view view = std::forward<Text>(text);
  return std::make_shared<owned_text>(std::string(view), is_buffer<Text>);
}

inline void warn_of_reuse() {
  static std::atomic<bool> has_warned{false};
  if (has_warned.load(std::memory_order_relaxed) || has_warned.exchange(true)) return;

  quorate_warn(
      "a quorate::message was sent again with its copy of a buffer, which lacks later changes; "
      "pass a std::string_view to send what the buffer holds at each send, or a const string if "
      "the copy is meant");
}

// What a batch shares with its records and iterators.
struct batch_state {
  explicit batch_state(std::unique_ptr<quorate_batch_t, free_batch> &&taken)
      : handle(std::move(taken)) {}

  std::unique_ptr<quorate_batch_t, free_batch> handle;
  // The program has not looked at the records from this index on.
  std::atomic<std::size_t> seen{0};
  int exceptions_before = std::uncaught_exceptions();
};

}  // namespace detail

// The id of a name, such as an order number; see quorate_message_id.
inline message_id id_of(std::string_view name) {
  message_id id{};
  detail::check(quorate_message_id(name.data(), name.size(), id.data()));
  return id;
}

// A set of options: text values under `section.key`.
class config {
 public:
  config() : handle_(quorate_config_new()) {
    if (!handle_) throw error(QUORATE_E_OVERLOADED);
  }
  config(std::initializer_list<std::pair<const char *, const char *>> options) : config() {
    for (const auto &[key, value] : options) set(key, value);
  }

  config &set(const char *key, const char *value) {
    detail::check(quorate_config_set(handle_.get(), key, value));
    return *this;
  }
  config &set(const std::string &key, const std::string &value) {
    return set(key.c_str(), value.c_str());
  }
  // Loads a context, then the environment. Without a name, loads the current context.
  config &load(const char *context = nullptr) {
    detail::check(quorate_config_load(handle_.get(), context));
    return *this;
  }

  const quorate_config_t *get() const noexcept { return handle_.get(); }

 private:
  std::unique_ptr<quorate_config_t, detail::free_config> handle_;
};

// A message to publish. It owns the texts that it gets, except for a std::string_view: that costs
// no copy, and its bytes must live until `send` or `publish` returns.
//
// So if you make a message from `char buffer[100]`, and then fill the buffer and send the message
// in a loop, every send carries the first bytes. Say which you mean:
// - To send what the buffer holds at each send, pass a std::string_view, or set the value or key
//   again before each send.
// - To send the same bytes each time, pass a const string, such as `std::as_const(text)`, a literal
//   or a temporary.
//
// The library gives one warning if you send the copy of a named, mutable buffer to the same topic
// or spool a second time, whether or not the buffer has changed. It does not warn of a retry after
// a failure, or of a send to another partition. It cannot notice a buffer behind a `const char *`,
// or a send through `get()` and the C functions.
class message {
 public:
  message() = default;
  explicit message(std::string_view payload) { this->payload(payload); }
  template <typename Text, detail::if_copied<Text> = 0>
  explicit message(Text &&payload) {
    this->payload(std::forward<Text>(payload));
  }

  message &payload(std::string_view bytes) {
    raw_.payload = bytes.data() == nullptr ? "" : bytes.data();
    raw_.payload_len = bytes.size();
    return *this;
  }
  template <typename Text, detail::if_copied<Text> = 0>
  message &payload(Text &&bytes) {
    payload_ = detail::shared(std::forward<Text>(bytes));
    return payload(std::string_view(payload_->bytes));
  }
  message &key(std::string_view bytes) {
    raw_.key = bytes.data() == nullptr ? "" : bytes.data();
    raw_.key_len = bytes.size();
    return *this;
  }
  template <typename Text, detail::if_copied<Text> = 0>
  message &key(Text &&bytes) {
    key_ = detail::shared(std::forward<Text>(bytes));
    return key(std::string_view(key_->bytes));
  }
  message &header(const char *name, std::string_view value) {
    // The library refuses a null name.
    if (name != nullptr) name = header_texts_.emplace_back(detail::shared(name))->bytes.c_str();
    headers_.push_back({name, value.data(), value.size()});
    return *this;
  }
  template <typename Text, detail::if_copied<Text> = 0>
  message &header(const char *name, Text &&value) {
    header_texts_.push_back(detail::shared(std::forward<Text>(value)));
    return header(name, std::string_view(header_texts_.back()->bytes));
  }
  // For a name in a buffer. It is a template so that a null pointer selects the overloads above.
  template <typename Char, typename Text = std::string_view,
            std::enable_if_t<std::is_same_v<Char, char>, int> = 0>
  message &header(Char *name, Text &&value) {
    header(static_cast<const char *>(name), std::forward<Text>(value));
    if (name != nullptr) header_texts_.back()->is_from_buffer = true;
    return *this;
  }
  // Copies a temporary array.
  message &id(const std::uint8_t (&&bytes)[16]) {
    id_.emplace();
    for (std::size_t i = 0; i < id_->size(); i++) (*id_)[i] = bytes[i];
    return *this;
  }
  // Borrows a named array, so that each send has the id that the array holds then.
  template <typename Byte,
            std::enable_if_t<std::is_same_v<const Byte, const std::uint8_t>, int> = 0>
  message &id(Byte (&bytes)[16]) {
    raw_.id = bytes;
    id_.reset();
    return *this;
  }
  // Copies a message_id, so it may be a temporary such as `record.result_id()`. It is a template
  // so that a list in braces still selects an array.
  template <typename Id, std::enable_if_t<std::is_same_v<Id, message_id>, int> = 0>
  message &id(const Id &bytes) {
    id_ = bytes;
    return *this;
  }
  message &partition(std::uint32_t number) {
    raw_.partition = number;
    raw_.flags |= QUORATE_MSG_HAS_PARTITION;
    return *this;
  }
  message &timestamp_us(std::int64_t micros) {
    raw_.timestamp_us = micros;
    return *this;
  }
  // Subscriptions and groups do not return the message after this time, in microseconds since the
  // Unix epoch.
  message &expires_at_us(std::int64_t micros) {
    raw_.expires_at_us = micros;
    raw_.ttl_us = 0;
    return *this;
  }
  // The same, counted from each send. It does not depend on the clock of this machine.
  message &ttl(std::chrono::microseconds time) {
    raw_.expires_at_us = 0;
    // To the library, 0 means no expiry.
    raw_.ttl_us = time.count() > 0 ? time.count() : 1;
    return *this;
  }
  // Work queues deliver the message at this time or soon after it, in microseconds since the Unix
  // epoch.
  message &deliver_at_us(std::int64_t micros) {
    raw_.deliver_at_us = micros;
    raw_.delay_us = 0;
    return *this;
  }
  // The same, counted from each send. It does not depend on the clock of this machine.
  message &delay(std::chrono::microseconds time) {
    raw_.deliver_at_us = 0;
    raw_.delay_us = time.count() > 0 ? time.count() : 0;
    return *this;
  }

  // The structure for the C functions; valid until this message is changed or destroyed.
  quorate_message_t get() const noexcept {
    quorate_message_t raw = raw_;
    if (id_) raw.id = id_->data();
    raw.headers = headers_.empty() ? nullptr : headers_.data();
    raw.headers_len = static_cast<std::uint32_t>(headers_.size());
    return raw;
  }

 private:
  friend class client;
  friend class producer;
  friend class spool;

  // Follows a send that has succeeded, so that the retry of a failed one gives no warning.
  static void note_sent(const message *messages, std::size_t count, detail::destination to) {
    // All are checked first: no buffer can change between the messages of one call.
    for (std::size_t i = 0; i < count; i++) {
      messages[i].visit_copied_buffers(to, [](detail::owned_text &copy, detail::destination at) {
        if (copy.was_sent(at)) detail::warn_of_reuse();
      });
    }

    for (std::size_t i = 0; i < count; i++) {
      messages[i].visit_copied_buffers(to, std::mem_fn(&detail::owned_text::note_sent));
    }
  }
  template <typename Visitor>
  void visit_copied_buffers(detail::destination to, Visitor visitor) const {
    const auto visit = [&](detail::owned_text &copy) {
      if (!copy.is_from_buffer) return;
      visitor(copy, detail::mixed(detail::mixed(to, raw_.partition), detail::reported_failures));
    };

    // A view may have replaced the copy.
    if (payload_ && raw_.payload == payload_->bytes.data()) visit(*payload_);
    if (key_ && raw_.key == key_->bytes.data()) visit(*key_);
    for (const auto &copy : header_texts_) visit(*copy);
  }

  quorate_message_t raw_ = QUORATE_MESSAGE_INIT;
  std::vector<quorate_header_t> headers_;
  std::optional<message_id> id_;
  detail::shared_text payload_;
  detail::shared_text key_;
  std::vector<detail::shared_text> header_texts_;
};

// A record of a batch. It keeps the batch's memory alive, unless it was made from a pointer of the
// C functions. The views that it returns are valid as long as it or its batch lives.
class record {
 public:
  explicit record(const quorate_record_t *raw) : raw_(raw) {}
  record(const quorate_batch_t *batch, std::size_t index)
      : raw_(quorate_batch_at(batch, index)), batch_(batch), index_(index) {
    if (raw_ == nullptr) throw error(QUORATE_E_INVALID_ARGUMENT);
  }

  std::string_view topic() const { return raw_->topic; }
  std::string_view broker() const { return raw_->broker; }
  // Also empty if the record has no value, in which case `get()->payload` is null.
  std::string_view payload() const { return text(raw_->payload, raw_->payload_len); }
  std::optional<std::string_view> key() const {
    if (raw_->key == nullptr) return std::nullopt;
    return text(raw_->key, raw_->key_len);
  }
  std::optional<std::string_view> header(std::string_view name) const {
    for (std::size_t i = 0; i < raw_->headers_len; i++) {
      const quorate_header_t &header = raw_->headers[i];
      if (name == header.name) return text(header.value, header.value_len);
    }
    return std::nullopt;
  }
  std::uint64_t offset() const { return raw_->offset; }
  std::uint32_t partition() const { return raw_->partition; }
  // The timestamp of the message, or the producer's clock when it was sent, in microseconds since
  // the Unix epoch.
  std::int64_t producer_timestamp_us() const { return origin().producer_timestamp_us; }
  // The verified principal that has published it, if the topic has the setting "store_publisher".
  std::optional<std::string_view> publisher() const {
    const char *name = origin().publisher;
    if (name == nullptr) return std::nullopt;
    return name;
  }
  // How many times a consumer group has delivered the record, this time included.
  std::uint32_t attempt() const { return raw_->attempt; }
  // With "subscribe.ordered_within_ms": a later record of another partition was returned before.
  bool late() const { return (raw_->flags & QUORATE_RECORD_LATE) != 0; }
  // An id for a group's message about this record: the same in every delivery, and another one in
  // each group. `number` distinguishes several such messages.
  message_id result_id(std::uint32_t number = 0) const {
    message_id id{};
    detail::check(quorate_batch_result_id_at(batch_, index_, number, id.data()));
    return id;
  }
  // The same for any record: `author` names the service in place of a group.
  message_id derived_id_for(const char *author, std::uint32_t number = 0) const {
    message_id id{};
    detail::check(quorate_batch_derived_id_for_at(batch_, index_, author, number, id.data()));
    return id;
  }
  // The same without an author, so the ids of two services that publish to one topic collide.
  message_id derived_id(std::uint32_t number = 0) const {
    message_id id{};
    detail::check(quorate_batch_derived_id_at(batch_, index_, number, id.data()));
    return id;
  }
  // Returns the position after this record. `position` is the one before it: the result for the
  // previous record, or that of `consumer::position` before the batch was taken.
  std::string advance(const std::string &position) const {
    char *advanced = nullptr;
    detail::check(quorate_position_advance(position.c_str(), batch_, index_, &advanced));
    return detail::taken(advanced);
  }
  const quorate_record_t *get() const noexcept { return raw_; }

 private:
  friend class batch;

  const quorate_origin_t &origin() const {
    const quorate_origin_t *found = quorate_batch_origin_at(batch_, index_);
    if (found == nullptr) throw error(QUORATE_E_INVALID_ARGUMENT);
    return *found;
  }

  record(const std::shared_ptr<detail::batch_state> &state, std::size_t index)
      : record(state ? static_cast<const quorate_batch_t *>(state->handle.get()) : nullptr, index) {
    state_ = state;
    if (index >= state->seen) state->seen.store(index + 1, std::memory_order_relaxed);
  }

  static std::string_view text(const void *bytes, std::size_t length) {
    return bytes == nullptr ? std::string_view()
                            : std::string_view(static_cast<const char *>(bytes), length);
  }

  const quorate_record_t *raw_;
  const quorate_batch_t *batch_ = nullptr;
  std::size_t index_ = 0;
  std::shared_ptr<detail::batch_state> state_;
};

// A batch of records.
class batch {
 public:
  class iterator {
   public:
    iterator(const batch *owner, std::size_t at) : state_(owner->state_), at_(at) {}
    record operator*() const { return record(state_, at_); }
    iterator &operator++() {
      ++at_;
      return *this;
    }
    bool operator!=(const iterator &other) const { return at_ != other.at_; }

   private:
    std::shared_ptr<detail::batch_state> state_;
    std::size_t at_;
  };

  batch() = default;
  explicit batch(quorate_batch_t *handle) {
    std::unique_ptr<quorate_batch_t, detail::free_batch> taken(handle);
    if (taken) state_ = std::make_shared<detail::batch_state>(std::move(taken));
  }
  batch(batch &&) noexcept = default;
  batch &operator=(batch &&other) noexcept {
    batch replaced(std::move(other));
    state_.swap(replaced.state_);
    return *this;
  }
  ~batch() {
    // A record that the program keeps must not hold up its group.
    if (state_.use_count() > 1) quorate_batch_release(raw());
  }

  std::size_t size() const noexcept { return quorate_batch_len(raw()); }
  bool empty() const noexcept { return size() == 0; }
  record operator[](std::size_t index) const { return record(state_, index); }
  iterator begin() const { return {this, 0}; }
  iterator end() const { return {this, state_ ? size() : 0}; }
  quorate_batch_t *get() const noexcept {
    // The C functions reach every record.
    if (state_) state_->seen = SIZE_MAX;
    return raw();
  }

 private:
  friend class group_batch;

  quorate_batch_t *raw() const noexcept { return state_ ? state_->handle.get() : nullptr; }

  std::shared_ptr<detail::batch_state> state_;
};

// Publishes messages to one topic, in order. Thread-safe, apart from closing.
class producer {
 public:
  explicit producer(quorate_producer_t *handle)
      : producer(handle, detail::destination_of(handle)) {}

  // Waits only while the buffers are full.
  void send(const message &message, void *user_data = nullptr, milliseconds timeout = for_ever) {
    const quorate_message_t raw = message.get();
    detail::check(quorate_producer_send(handle_.get(), &raw, user_data, detail::count(timeout)));
    message::note_sent(&message, 1, destination_);
  }
  // Returns false if the buffers are full.
  bool try_send(const message &message, void *user_data = nullptr) {
    const quorate_message_t raw = message.get();
    const auto status = quorate_producer_send(handle_.get(), &raw, user_data, 0);
    if (detail::nothing_yet(status)) return false;
    detail::check(status);
    message::note_sent(&message, 1, destination_);
    return true;
  }
  // Stores the messages next to each other in one partition, or none of them, and returns their
  // receipts. With `expect_end`, the first one must get that offset. `timeout` limits the wait for
  // buffer space.
  std::vector<quorate_delivery_t> publish_atomic(
      const std::vector<message> &messages, std::optional<std::uint64_t> expect_end = std::nullopt,
      milliseconds timeout = for_ever) {
    std::vector<quorate_message_t> raw;
    raw.reserve(messages.size());
    for (const auto &one : messages) raw.push_back(one.get());
    std::vector<quorate_delivery_t> receipts(raw.size());
    detail::check(quorate_producer_publish_atomic(get(), raw.data(), raw.size(),
                                                  expect_end.value_or(QUORATE_ANY_END),
                                                  detail::count(timeout), receipts.data()));
    message::note_sent(messages.data(), messages.size(), destination_);
    return receipts;
  }
  // The partition of messages with this key.
  std::uint32_t partition_of(std::string_view key) const {
    std::uint32_t partition = 0;
    const char *bytes = key.data() == nullptr ? "" : key.data();
    detail::check(quorate_producer_partition_of(get(), bytes, key.size(), &partition));
    return partition;
  }
  // Returns the reports of messages with user data; none if no report arrives in time.
  std::vector<quorate_delivery_t> poll(std::size_t most = 256, milliseconds timeout = {}) {
    std::vector<quorate_delivery_t> reports(most);
    const auto n =
        quorate_producer_poll(handle_.get(), reports.data(), most, detail::count_for_poll(timeout));
    if (n < 0 && !detail::nothing_yet(static_cast<quorate_status_t>(n))) {
      throw error(static_cast<quorate_status_t>(n));
    }

    reports.resize(n < 0 ? 0 : static_cast<std::size_t>(n));
    for (const auto &report : reports) {
      if (report.status < 0) detail::reported_failures++;
    }
    return reports;
  }
  void flush(milliseconds timeout = for_ever) {
    const auto status = quorate_producer_flush(handle_.get(), detail::count(timeout));
    if (status < 0) detail::reported_failures++;
    detail::check(status);
  }
  // Waits for the results of all messages, and closes. Throws if a message has no receipt and no
  // earlier call has reported that.
  quorate_close_report_t close(milliseconds timeout = for_ever) {
    quorate_close_report_t report{0, 0};
    const auto limit = detail::count(timeout);
    detail::check(quorate_producer_close(handle_.release(), limit, &report));
    if (report.abandoned > 0) detail::reported_failures++;
    detail::check_report(report);
    return report;
  }
  // The same as `close`.
  void close_checked(milliseconds timeout = for_ever) { close(timeout); }
  std::uint64_t in_flight() const noexcept { return quorate_producer_in_flight(handle_.get()); }
  int event_fd() const { return quorate_producer_event_fd(handle_.get()); }
  quorate_producer_t *get() const noexcept { return handle_.get(); }

 private:
  friend class client;

  producer(quorate_producer_t *handle, detail::destination to)
      : handle_(handle), destination_(to) {}

  std::unique_ptr<quorate_producer_t, detail::close_producer> handle_;
  detail::destination destination_;
};

// Reads one topic. Thread-safe.
class consumer {
 public:
  explicit consumer(quorate_consumer_t *handle) : handle_(handle) {}

  // Returns an empty batch if no record arrives in time, or at the end; see `at_end`. Throws
  // QUORATE_E_GAP if records are missing; the next call continues after them.
  batch next(std::size_t most = 1000, milliseconds timeout = for_ever) {
    quorate_batch_t *raw = nullptr;
    const auto status =
        quorate_consumer_next(handle_.get(), most, detail::count_for_poll(timeout), &raw);
    at_end_ = status == QUORATE_END;
    if (detail::nothing_yet(status)) return batch();
    detail::check(status);
    return batch(raw);
  }
  // Whether the last call of `next` reached the end that "subscribe.until" sets.
  bool at_end() const noexcept { return at_end_; }
  // The position after the records that were taken. "subscribe.position" continues there.
  std::string position() const {
    char *text = nullptr;
    detail::check(quorate_consumer_position(handle_.get(), &text));
    return detail::taken(text);
  }
  void seek(const char *start) { detail::check(quorate_consumer_seek(handle_.get(), start)); }
  std::uint64_t lag() const noexcept { return quorate_consumer_lag(handle_.get()); }
  int event_fd() const { return quorate_consumer_event_fd(handle_.get()); }
  quorate_consumer_t *get() const noexcept { return handle_.get(); }

 private:
  std::unique_ptr<quorate_consumer_t, detail::close_consumer> handle_;
  bool at_end_ = false;
};

// Records of a consumer group. Destroying it counts a failed attempt for each one without an
// answer; if an exception destroys it, only up to the last record that the program has looked at.
// The later ones are then given back without an attempt, as by `requeue`.
// An answer returns false if it came too late, so that the record is delivered again.
class group_batch : public batch {
 public:
  using batch::batch;

  group_batch() = default;
  group_batch(group_batch &&) noexcept = default;
  group_batch &operator=(group_batch &&) noexcept = default;
  ~group_batch() {
    if (!state_ || std::uncaught_exceptions() <= state_->exceptions_before) return;

    // In order, so that no other thread gets a later record before the failure is known. These
    // calls fail only for a record that has an answer, or is delivered again anyway.
    const std::size_t seen = state_->seen;
    for (std::size_t i = 0, count = size(); i < count; i++) {
      if (!is_owned(i)) continue;
      // Without any failure there would be no backoff.
      if (i < seen || i == 0) {
        quorate_batch_nack_because_at(raw(), i, "an exception ended the work on its batch", -1);
      } else {
        quorate_batch_requeue_at(raw(), i);
      }
    }
  }

  // Acknowledges all unanswered records.
  bool ack() { return raw() == nullptr || detail::counted(quorate_batch_ack(raw())); }
  bool ack(std::size_t index) { return detail::counted(quorate_batch_ack_at(raw(), index)); }
  // As `ack`, and waits until a majority of the brokers has stored it.
  bool ack_wait(milliseconds timeout = for_ever) {
    return raw() == nullptr || detail::counted(quorate_batch_ack_wait(raw(), detail::count(timeout)));
  }
  // The record is delivered again after `delay`; without one, after the group's backoff.
  bool nack(std::size_t index, const char *why, std::optional<milliseconds> delay = std::nullopt) {
    const std::int64_t wait = !delay ? -1 : delay->count() < 0 ? 0 : delay->count();
    return detail::counted(quorate_batch_nack_because_at(raw(), index, why, wait));
  }
  // The record can never be handled, and is parked.
  bool reject(std::size_t index, const char *why) {
    return detail::counted(quorate_batch_reject_at(raw(), index, why));
  }
  // Gives the record back without counting an attempt, for a program that is shutting down.
  bool requeue(std::size_t index) {
    return detail::counted(quorate_batch_requeue_at(raw(), index));
  }
  // Extends the record's lease: restarts "group.handle_timeout_ms".
  bool extend(std::size_t index) { return detail::counted(quorate_batch_extend_at(raw(), index)); }
  // Whether an answer would still count.
  bool is_owned(std::size_t index) const noexcept {
    return quorate_batch_is_owned_at(raw(), index) != 0;
  }
};

// Thrown by a handler of `group::run`: the record can never be handled, and is parked.
class reject : public std::runtime_error {
 public:
  using std::runtime_error::runtime_error;
};

// A member of a consumer group. Thread-safe, apart from `on_notice`, closing and leaving.
class group {
 public:
  using listener = std::function<void(const quorate_notice_t &)>;

  explicit group(quorate_consumer_t *handle) : handle_(handle) {}

  // `next` and `run` call `function` for each partition that this member gets or loses; see
  // quorate_batch_notice. Set it before the first records are taken.
  void on_notice(listener function) {
    listener_ = std::move(function);
    detail::check(quorate_consumer_enable_notices(get()));
  }
  // Returns an empty batch if no record arrives in time. Throws QUORATE_E_GAP if records are
  // missing; the next call continues after them.
  group_batch next(std::size_t most = 1, milliseconds timeout = for_ever) {
    return take([&](quorate_batch_t **raw) {
      return quorate_consumer_next(get(), most, detail::count_for_poll(timeout), raw);
    });
  }
  // Calls `handler(record)` for each record until `stop` is true, which it notices within 100 ms.
  // The record is done when the handler returns, and parked if it throws `reject`. Another
  // std::exception is the reason of a failed attempt. Several threads may run at once; unless the
  // group is a work queue, the records of a partition are handled one after the other.
  // An exception is logged and stored together with those nested in it, unless RTTI is off.
  template <typename Handler>
  void run(const std::atomic<bool> &stop, Handler &&handler) {
    while (!stop) {
      group_batch one = take([&](quorate_batch_t **raw) {
        const auto status = quorate_consumer_next_independent(get(), 100, raw);
        // Missing records count as done.
        return status == QUORATE_E_GAP ? QUORATE_E_WOULD_BLOCK : status;
      });
      if (one.get() == nullptr) continue;
      try {
        static_assert(std::is_void_v<decltype(handler(one[0]))>,
                      "a handler returns nothing: it waits for its futures, and fails by throwing");
        handler(one[0]);
      } catch (const reject &why) {
        one.reject(0, detail::with_causes(why).c_str());
      } catch (const std::exception &why) {
        one.nack(0, detail::with_causes(why).c_str());
      }
      one.ack();
    }
  }
  // Waits until the acknowledgements are stored. Needed with "group.commit" = "manual".
  void commit(milliseconds timeout = for_ever) {
    detail::check(quorate_consumer_commit(get(), detail::count(timeout)));
  }
  // Returns the partitions that this member owns, as the JSON of quorate_consumer_assignment.
  std::string assignment() const {
    char *json = nullptr;
    detail::check(quorate_consumer_assignment(get(), &json));
    return detail::taken(json);
  }
  void close(milliseconds timeout = for_ever) {
    detail::check(quorate_consumer_close(handle_.release(), detail::count(timeout)));
  }
  // As `close`, but a named member also releases its partitions.
  void leave(milliseconds timeout = for_ever) {
    detail::check(quorate_consumer_leave(handle_.release(), detail::count(timeout)));
  }
  // As `close`, but throws if the last acknowledgements are not confirmed.
  void close_checked(milliseconds timeout = for_ever) { end_checked(false, timeout); }
  // As `leave`, but throws if the last acknowledgements are not confirmed.
  void leave_checked(milliseconds timeout = for_ever) { end_checked(true, timeout); }
  std::uint64_t lag() const noexcept { return quorate_consumer_lag(get()); }
  int event_fd() const { return quorate_consumer_event_fd(get()); }
  quorate_consumer_t *get() const noexcept { return handle_.get(); }

 private:
  void end_checked(bool leaves, milliseconds timeout) {
    const auto limit = detail::count(timeout);
    detail::check(quorate_consumer_close_checked(handle_.release(), leaves, limit));
  }
  template <typename Call>
  group_batch take(Call call) {
    for (;;) {
      quorate_batch_t *raw = nullptr;
      const quorate_status_t status = call(&raw);
      if (detail::nothing_yet(status)) return group_batch();
      detail::check(status);
      group_batch taken(raw);
      const quorate_notice_t *notice = quorate_batch_notice(raw);
      if (notice == nullptr) return taken;
      if (listener_) listener_(*notice);
    }
  }

  std::unique_ptr<quorate_consumer_t, detail::close_member> handle_;
  listener listener_;
};

// The newest record of every key of a compacted topic, in memory. Thread-safe.
class table {
 public:
  explicit table(quorate_table_t *handle) : handle_(handle) {}

  // A batch of one record, or an empty one if the key has none.
  batch find(std::string_view key) const {
    quorate_batch_t *raw = nullptr;
    detail::check(quorate_table_get(get(), key.data(), key.size(), &raw));
    return batch(raw);
  }
  batch records() const {
    quorate_batch_t *raw = nullptr;
    detail::check(quorate_table_records(get(), &raw));
    return batch(raw);
  }
  std::size_t size() const noexcept { return quorate_table_len(get()); }
  // Waits until the table has changed since the last call. Returns false if it has not in time.
  bool changed(milliseconds timeout = for_ever) {
    const auto status = quorate_table_changed(get(), detail::count(timeout));
    if (detail::nothing_yet(status)) return false;
    detail::check(status);
    return true;
  }
  quorate_table_t *get() const noexcept { return handle_.get(); }

 private:
  std::unique_ptr<quorate_table_t, detail::close_table> handle_;
};

// A directory that accepts messages for one topic without a broker, and forwards each exactly once.
// Thread-safe. Messages that wait when it is destroyed stay in the directory.
class spool {
 public:
  // With the options of the current context and the environment.
  spool(const char *directory, const char *topic) : spool(directory, topic, nullptr) {}
  spool(const char *directory, const char *topic, const config &options)
      : spool(directory, topic, options.get()) {}

  // Writes a message to the disk and returns its number. `timeout` limits the wait for room.
  std::uint64_t send(const message &message, milliseconds timeout = for_ever) {
    const quorate_message_t raw = message.get();
    const auto number = write(&raw, 1, timeout);
    message::note_sent(&message, 1, detail::destination_of(get()));
    return number;
  }
  // Writes all messages or none, with one flush, and returns the number of the first.
  std::uint64_t send_all(const std::vector<message> &messages, milliseconds timeout = for_ever) {
    std::vector<quorate_message_t> raw;
    raw.reserve(messages.size());
    for (const auto &one : messages) raw.push_back(one.get());

    const auto first = write(raw.data(), raw.size(), timeout);
    message::note_sent(messages.data(), messages.size(), detail::destination_of(get()));
    return first;
  }
  // How many messages the directory has accepted, which is the number of the next one.
  std::uint64_t accepted() { return write(nullptr, 0, for_ever); }
  // Waits until the messages so far are forwarded. Returns false if they are not in time.
  bool drain(milliseconds timeout = for_ever) {
    const auto status = quorate_spool_drain(get(), detail::count(timeout));
    if (detail::nothing_yet(status)) return false;
    detail::check(status);
    return true;
  }
  // As `quorate spool status --json`.
  std::string status() const {
    char *json = nullptr;
    detail::check(quorate_spool_status(get(), &json));
    return detail::taken(json);
  }
  // Unlike the destructor, reports that the files could not be flushed.
  void close() { detail::check(quorate_spool_close(handle_.release())); }
  quorate_spool_t *get() const noexcept { return handle_.get(); }

 private:
  spool(const char *directory, const char *topic, const quorate_config_t *options) {
    quorate_spool_t *raw = nullptr;
    detail::check(quorate_spool_open(options, directory, topic, &raw));
    handle_.reset(raw);
  }
  std::uint64_t write(const quorate_message_t *messages, std::size_t count, milliseconds timeout) {
    std::uint64_t first = 0;
    detail::check(quorate_spool_send(get(), messages, count, detail::count(timeout), &first));
    return first;
  }

  std::unique_ptr<quorate_spool_t, detail::close_spool> handle_;
};

// A client of one cluster. Thread-safe, apart from closing. Declare it before its producers and
// consumers, so that it is destroyed after them.
class client {
 public:
  // Connects with the options of the current context and the environment.
  explicit client(milliseconds timeout = for_ever) : client(nullptr, timeout) {}
  explicit client(const config &options, milliseconds timeout = for_ever)
      : client(options.get(), timeout) {}

  quorate_delivery_t publish(const char *topic, const message &message,
                             milliseconds timeout = for_ever) {
    const quorate_message_t raw = message.get();
    quorate_delivery_t receipt{};
    detail::check(
        quorate_publish(handle_.get(), topic, &raw, detail::count(timeout), &receipt));
    message::note_sent(&message, 1, detail::destination_of(get(), topic));
    return receipt;
  }
  quorate::producer producer(const char *topic) { return open_producer(topic, nullptr); }
  quorate::producer producer(const char *topic, const config &options) {
    return open_producer(topic, options.get());
  }
  quorate::consumer subscribe(const char *topic) { return open_consumer(topic, nullptr); }
  quorate::consumer subscribe(const char *topic, const config &options) {
    return open_consumer(topic, options.get());
  }
  quorate::group group(const char *name, const std::vector<const char *> &topics) {
    return join(name, topics, nullptr);
  }
  quorate::group group(const char *name, const std::vector<const char *> &topics,
                       const config &options) {
    return join(name, topics, options.get());
  }
  quorate::table table(const char *topic, milliseconds timeout = for_ever) {
    quorate_table_t *raw = nullptr;
    detail::check(quorate_table_open(handle_.get(), topic, detail::count(timeout), &raw));
    return quorate::table(raw);
  }
  void create_topic(const char *topic, milliseconds timeout = for_ever) {
    detail::check(quorate_topic_create(handle_.get(), topic, nullptr, detail::count(timeout)));
  }
  void create_topic(const char *topic, const config &options, milliseconds timeout = for_ever) {
    detail::check(
        quorate_topic_create(handle_.get(), topic, options.get(), detail::count(timeout)));
  }
  // Changes the `topic.*` options that `options` names. Returns JSON in the format of `quorate
  // topic set --json`.
  std::string alter_topic(const char *topic, const config &options,
                          milliseconds timeout = for_ever) {
    char *json = nullptr;
    detail::check(quorate_topic_alter(handle_.get(), topic, options.get(), 0,
                                      detail::count(timeout), &json));
    return detail::taken(json);
  }
  void delete_topic(const char *topic, milliseconds timeout = for_ever) {
    detail::check(quorate_topic_delete(handle_.get(), topic, detail::count(timeout)));
  }
  // Returns JSON in the format of `quorate topic list --json`.
  std::string topics(milliseconds timeout = for_ever) {
    char *json = nullptr;
    detail::check(quorate_topic_list(handle_.get(), detail::count(timeout), &json));
    return detail::taken(json);
  }
  std::string topic(const char *name, milliseconds timeout = for_ever) {
    char *json = nullptr;
    detail::check(quorate_topic_describe(handle_.get(), name, detail::count(timeout), &json));
    return detail::taken(json);
  }
  // Throws unless a broker answers.
  void ping(milliseconds timeout = for_ever) {
    detail::check(quorate_ping(handle_.get(), detail::count(timeout)));
  }
  // QUORATE_STATE_... Does not wait.
  std::int32_t state() const {
    std::int32_t state = 0;
    detail::check(quorate_client_state(handle_.get(), &state));
    return state;
  }
  // The counters since the client's start. Does not wait.
  quorate_stats_t stats() const {
    quorate_stats_t stats = QUORATE_STATS_INIT;
    detail::check(quorate_client_stats(handle_.get(), &stats));
    return stats;
  }
  // Returns the next background event of the client, as JSON.
  std::string next_event(milliseconds timeout = for_ever) {
    char *json = nullptr;
    detail::check(quorate_next_event(handle_.get(), detail::count(timeout), &json));
    return detail::taken(json);
  }
  // Waits for the results of all messages, and closes. Throws if a message has no receipt and no
  // flush or report has said so, also if its producer is closed or destroyed.
  quorate_close_report_t close(milliseconds timeout = for_ever) {
    quorate_close_report_t report{0, 0};
    const auto limit = detail::count(timeout);
    detail::check(quorate_close(handle_.release(), limit, &report));
    detail::check_report(report);
    return report;
  }
  // The same as `close`.
  void close_checked(milliseconds timeout = for_ever) { close(timeout); }
  quorate_client_t *get() const noexcept { return handle_.get(); }

 private:
  client(const quorate_config_t *options, milliseconds timeout) {
    quorate_client_t *raw = nullptr;
    detail::check(quorate_connect(options, detail::count(timeout), &raw));
    handle_.reset(raw);
  }
  quorate::producer open_producer(const char *topic, const quorate_config_t *options) {
    quorate_producer_t *raw = nullptr;
    detail::check(quorate_producer_open(handle_.get(), topic, options, &raw));
    return quorate::producer(raw, detail::destination_of(get(), topic));
  }
  quorate::consumer open_consumer(const char *topic, const quorate_config_t *options) {
    quorate_consumer_t *raw = nullptr;
    detail::check(quorate_subscribe(handle_.get(), topic, options, &raw));
    return quorate::consumer(raw);
  }
  quorate::group join(const char *name, const std::vector<const char *> &topics,
                      const quorate_config_t *options) {
    quorate_consumer_t *raw = nullptr;
    detail::check(
        quorate_group_join(handle_.get(), name, topics.data(), topics.size(), options, &raw));
    return quorate::group(raw);
  }

  std::unique_ptr<quorate_client_t, detail::close_client> handle_;
};

}  // namespace quorate

#endif
