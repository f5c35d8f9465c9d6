/* What an operator does with a group: list, retry and finish its jobs, pause and resume it. */
#include "check.h"

/* Frees the text. */
static int has(char *json, const char *part) {
  const int found = strstr(json, part) != NULL;
  quorate_string_free(json);
  return found;
}

static void park_next(quorate_consumer_t *member) {
  quorate_batch_t *batch;
  OK(quorate_consumer_next(member, 1, WAIT, &batch));
  OK(quorate_batch_reject_at(batch, 0, "no price"));
  quorate_batch_free(batch);
  OK(quorate_consumer_commit(member, WAIT));
}

int main(void) {
  const char *topic = "jobs";
  quorate_client_t *client = connected();
  quorate_message_t message = text("job");
  quorate_consumer_t *member;
  char *json;

  OK(quorate_publish(client, topic, &message, WAIT, NULL));
  OK(quorate_group_join(client, "g", &topic, 1, NULL, &member));
  park_next(member);

  OK(quorate_group_jobs(client, "g", NULL, NULL, NULL, 0, WAIT, &json));
  CHECK(has(json, "no price"));
  OK(quorate_group_jobs(client, "g", topic, "running, delayed", NULL, 1, WAIT, &json));
  CHECK(has(json, "\"jobs\":[]"));
  IS(quorate_group_jobs(client, "g", NULL, "idle", NULL, 0, WAIT, &json),
     QUORATE_E_INVALID_ARGUMENT);

  OK(quorate_group_retry_job(client, "g", "jobs/0@0", WAIT, &json));
  CHECK(has(json, "\"was\":\"parked\""));
  park_next(member);
  OK(quorate_group_finish_job(client, "g", "jobs/0@0", WAIT, NULL));
  IS(quorate_group_retry_job(client, "g", "jobs/0@0", WAIT, NULL), QUORATE_E_PRECONDITION_FAILED);

  IS(quorate_group_pause(client, "g", -2, WAIT), QUORATE_E_INVALID_ARGUMENT);
  IS(quorate_group_pause(client, "other", -1, WAIT), QUORATE_E_UNKNOWN_GROUP);
  OK(quorate_group_pause(client, "g", -1, WAIT));
  OK(quorate_group_describe(client, "g", WAIT, &json));
  CHECK(has(json, "\"paused\":{"));
  OK(quorate_group_resume(client, "g", WAIT));
  OK(quorate_publish(client, topic, &message, WAIT, NULL));
  park_next(member);

  OK(quorate_consumer_close(member, WAIT));
  OK(quorate_close(client, WAIT, NULL));
  return 0;
}
