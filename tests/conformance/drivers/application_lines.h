/* The values and results of ../applications.md, for the applications in C and C++. */
#ifndef APPLICATION_LINES_H
#define APPLICATION_LINES_H

#include <inttypes.h>
#include <stdbool.h>

#include <quorate.h>

#include "fields.h"

enum { BATCH_RECORDS = 8, SUBSCRIPTION_RECORDS = 100 };

#define REPLY_TO "quorate-reply-to"

typedef enum { NO_CONDITION, EXPECT_END, EXPECT_NEWEST } condition_t;

/* A MESSAGE. Its texts point into the line; a missing key or id is NULL, and a missing time 0. */
typedef struct {
  const char *value, *key, *id;
  int64_t delay_ms, ttl_ms;
  condition_t condition;
  uint64_t expected_offset;
} message_fields_t;

static inline bool is(const char *text, const char *word) { return strcmp(text, word) == 0; }

static inline const char *optional_part(char **rest) {
  const char *part = field_before(",", rest);
  return *part == '\0' ? NULL : part;
}

static inline message_fields_t parse_message(char *text) {
  message_fields_t message;
  message.value = field_before(",", &text);
  message.key = optional_part(&text);
  message.id = optional_part(&text);
  message.delay_ms = atoll(field_before(",", &text));
  message.ttl_ms = atoll(field_before(",", &text));

  char *offset = field_before(",", &text);
  const char *kind = field_before(":", &offset);
  message.condition = NO_CONDITION;
  message.expected_offset = 0;
  if (offset != NULL) {
    message.condition = is(kind, "end") ? EXPECT_END : EXPECT_NEWEST;
    message.expected_offset = is(offset, "none") ? QUORATE_NO_MESSAGE : strtoull(offset, NULL, 10);
  }
  return message;
}

/* Prints a RECORD with the tab before it. */
static inline void print_record(const char *handle, const quorate_record_t *record,
                                const char *publisher) {
  printf("\t%s,%s,%" PRIu32 ",%" PRIu64 ",%" PRIu32, handle, record->topic, record->partition,
         record->offset, record->attempt);
  print_bytes(',', record->key, record->key_len);
  print_bytes(',', record->payload, record->payload_len);
  printf(",%s", publisher == NULL ? "" : publisher);
}

static inline void print_stored(const quorate_delivery_t *receipt) {
  printf("stored\t%" PRIu32 "\t", receipt->partition);
  if ((receipt->flags & QUORATE_NO_OFFSET) == 0) {
    printf("%" PRIu64, receipt->offset);
  }
  printf("\t%s\n", (receipt->flags & QUORATE_DUPLICATE) != 0 ? "true" : "false");
}

static inline void print_error(quorate_status_t status, uint8_t outcome, const char *text) {
  printf("error\tQRT-%04X\t%s\t%s\n", (unsigned)-status,
         outcome == QUORATE_OUTCOME_NOT_APPLIED ? "not_applied" : "unknown", text);
}

#endif
