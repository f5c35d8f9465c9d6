/* The member of a consumer group in application_driver.c. */
#ifndef APPLICATION_MEMBER_H
#define APPLICATION_MEMBER_H

#include "application_failure.h"
#include "application_lines.h"

enum { HELD_MAX = 1024 };

/* A record without an answer. The slot is free if `batch` is NULL. */
typedef struct {
  uint64_t handle;
  quorate_batch_t *batch;
  size_t index;
} held_t;

typedef struct {
  quorate_consumer_t *consumer;
  size_t records_max;
  bool commits_manually, commits_on_next;
  /* The library reports lost acknowledgements once, so the next `commit` passes this on. */
  failure_t commit_at_notice;
  uint64_t next_handle;
  held_t held[HELD_MAX];
} member_t;

static failure_t join(member_t *member, quorate_client_t *client, char *rest) {
  const char *group = field(&rest);
  const char *topic = field(&rest);
  const char *style = field(&rest);
  if (member->consumer != NULL || !(is(style, "single") || is(style, "batches"))) {
    fail("the application joins once, in the style single or batches");
  }
  member->records_max = is(style, "single") ? 1 : BATCH_RECORDS;
  member->commits_manually = member->commits_on_next = false;

  quorate_config_t *config = quorate_config_new();
  quorate_status_t status = QUORATE_OK;
  while (status == QUORATE_OK && rest != NULL) {
    char name[128], *value = field(&rest);
    member->commits_manually |= is(value, "commit=manual");
    member->commits_on_next |= is(value, "commit=on_next");
    snprintf(name, sizeof name, "group.%s", field_before("=", &value));
    status = quorate_config_set(config, name, value);
  }

  if (status == QUORATE_OK) {
    status = quorate_group_join(client, group, &topic, 1, config, &member->consumer);
  }
  quorate_config_free(config);
  if (status == QUORATE_OK && member->commits_manually) {
    status = quorate_consumer_enable_notices(member->consumer);
  }
  return failure_of(status);
}

static uint64_t hold(member_t *member, quorate_batch_t *batch, size_t index) {
  held_t *slot = member->held;
  while (slot->batch != NULL) {
    if (++slot == member->held + HELD_MAX) {
      fail("too many records have no answer");
    }
  }

  *slot = (held_t){.handle = member->next_handle++, .batch = batch, .index = index};
  return slot->handle;
}

/* Frees the batch of a record together with its last record. */
static void let_go(member_t *member, held_t *record) {
  quorate_batch_t *batch = record->batch;
  record->batch = NULL;
  for (size_t i = 0; i < HELD_MAX; i++) {
    if (member->held[i].batch == batch) {
      return;
    }
  }
  quorate_batch_free(batch);
}

/* Returns the next records of the group in `*batch`, or NULL. */
static failure_t next_records(member_t *member, int32_t wait_ms, quorate_batch_t **batch) {
  for (;;) {
    quorate_status_t status =
        quorate_consumer_next(member->consumer, member->records_max, wait_ms, batch);
    if (status == QUORATE_E_GAP) {
      continue;
    }
    if (status != QUORATE_OK) {
      return failure_of(is_nothing_yet(status) ? QUORATE_OK : status);
    }

    const quorate_notice_t *notice = quorate_batch_notice(*batch);
    if (notice == NULL) {
      return NO_FAILURE;
    }
    if (notice->change == QUORATE_PARTITION_REVOKED) {
      keep_first(&member->commit_at_notice, quorate_consumer_commit(member->consumer, -1));
    }
    quorate_batch_free(*batch);
  }
}

static quorate_status_t reply_if_request(quorate_client_t *client, const held_t *held) {
  const quorate_record_t *record = quorate_batch_at(held->batch, held->index);
  for (size_t i = 0; i < record->headers_len; i++) {
    if (is(record->headers[i].name, REPLY_TO)) {
      quorate_message_t message = QUORATE_MESSAGE_INIT;
      message.payload = record->payload;
      message.payload_len = record->payload_len;
      return quorate_reply(client, held->batch, held->index, &message, -1, NULL);
    }
  }
  return QUORATE_OK;
}

/* A request whose reply fails gets a nack in place of its ack. */
static failure_t answer(member_t *member, quorate_client_t *client, const char *kind,
                        uint64_t handle) {
  held_t *record = member->held;
  while (record->batch == NULL || record->handle != handle) {
    if (++record == member->held + HELD_MAX) {
      fail("no record has this handle");
    }
  }
  failure_t failure = is(kind, "ack") ? failure_of(reply_if_request(client, record)) : NO_FAILURE;

  quorate_status_t status = QUORATE_OK;
  if (is(kind, "nack") || has_failed(&failure)) {
    status = quorate_batch_nack_at(record->batch, record->index, -1);
  } else if (is(kind, "reject")) {
    status = quorate_batch_reject_at(record->batch, record->index, "rejected");
  } else if (!member->commits_on_next) {
    status = quorate_batch_ack_at(record->batch, record->index);
  }
  if (status != QUORATE_E_STALE_GENERATION) {
    keep_first(&failure, status);
  }

  let_go(member, record);
  return failure;
}

static failure_t commit(member_t *member) {
  failure_t failure = member->commit_at_notice;
  member->commit_at_notice = NO_FAILURE;
  keep_first(&failure, quorate_consumer_commit(member->consumer, -1));
  return failure;
}

static failure_t close_member(member_t *member) {
  if (member->consumer == NULL) {
    return NO_FAILURE;
  }

  for (held_t *record = member->held; record < member->held + HELD_MAX; record++) {
    if (record->batch != NULL) {
      /* This fails only for a record that is delivered again anyway. */
      quorate_batch_requeue_at(record->batch, record->index);
      let_go(member, record);
    }
  }

  failure_t failure = member->commits_manually ? commit(member) : NO_FAILURE;
  if (member->commits_on_next) {
    keep_first(&failure, quorate_consumer_ack_earlier(member->consumer));
  }
  keep_first(&failure, quorate_consumer_close_checked(member->consumer, 0, -1));
  return failure;
}

#endif
