// The task of a driver in C or C++, as its command line gives it; see ../marks.py.

#ifndef BENCH_TASK_H
#define BENCH_TASK_H

#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

typedef struct {
  const char *operation;
  const char *topic;
  size_t count;
  size_t size;
  char *text;
  size_t text_size;
  const char *spool;
} task_t;

static inline void fail(const char *what, const char *detail) {
  fprintf(stderr, "%s: %s\n", what, detail);
  exit(EXIT_FAILURE);
}

static inline void read_text(task_t *task, const char *path) {
  FILE *file = fopen(path, "rb");
  if (file == NULL || fseek(file, 0, SEEK_END) != 0) fail("cannot open the payloads", path);
  task->text_size = (size_t)ftell(file);
  rewind(file);

  task->text = (char *)malloc(task->text_size);
  if (task->text == NULL || fread(task->text, task->text_size, 1, file) != 1) {
    fail("cannot read the payloads", path);
  }
  fclose(file);
}

static inline task_t task_from_arguments(int argc, char **argv) {
  if (argc != 7) fail("usage", "driver OPERATION TOPIC COUNT BYTES PAYLOADS SPOOL");

  task_t task;
  task.operation = argv[1];
  task.topic = argv[2];
  task.count = strtoul(argv[3], NULL, 10);
  task.size = strtoul(argv[4], NULL, 10);
  read_text(&task, argv[5]);
  task.spool = argv[6];
  return task;
}

// The payload has `task->size` bytes.
static inline const char *payload_of(const task_t *task, size_t number) {
  return task->text + number * task->size % (task->text_size - task->size);
}

// Ends the driver unless each message has a correct receipt or record.
static inline void check_count(const task_t *task, size_t correct) {
  if (correct == task->count) return;
  fprintf(stderr, "%zu receipts or records are correct, and not %zu\n", correct, task->count);
  exit(EXIT_FAILURE);
}

static inline void mark(void) {
  printf("mark %ld\n", (long)getpid());
  fflush(stdout);
  if (getchar() != '\n') fail("mark", "the standard input has no answer");
}

#endif
