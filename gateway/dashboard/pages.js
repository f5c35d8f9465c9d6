// Reads a page of messages from several partitions, merged by time. Each partition keeps its own
// order. With a filter, the gateway searches, and the page has only the matches.
import { call, topicPath } from "./api.js";

const PAGE = 50;
const OUT_OF_RANGE = 416;
const THROTTLED = 429;
/** Browsers open six connections to a host, and the other parts of the page need some. */
const REQUESTS_MAX = 4;
/** How much wider each window of offsets is than the one before, at most. */
const GROWTH = 64;
/** Windows stop growing at this many messages, because matches appear at the end of a window. */
const WINDOW_MESSAGES = 200_000;

export class PageReader {
  /** The number of requests that wait for a quota. */
  throttled = 0;
  #parts;
  #down;

  /**
   * `at` has the start for each partition: an offset, or a text that the parameter `from` accepts.
   * With `down`, the page has the messages before `at`, newest first.
   */
  constructor(topic, partitions, at, down, filter) {
    const Reader = down ? BackwardReader : ForwardReader;
    this.#parts = partitions.map((one) => new Reader(topic, one, at[one.partition], filter));
    this.#down = down;
  }

  /**
   * Reads until the page is complete, but for the partitions in `without`. After that, an abort or a
   * failure, another call continues.
   */
  async read(signal, without) {
    const queue = this.#parts.filter((part) => !part.complete && !without.includes(part.partition));
    const problems = [];
    const work = async () => {
      for (let part = queue.shift(); part && !signal.aborted; part = queue.shift()) {
        try {
          await this.#step(part, signal);
          if (!part.complete) queue.push(part);
        } catch (problem) {
          // The other partitions may still have what the user looks for.
          problems.push(problem);
        }
      }
    };
    await Promise.all(Array.from({ length: REQUESTS_MAX }, work));
    signal.throwIfAborted();
    if (problems.length > 0) throw problems[0];
  }

  async #step(part, signal) {
    try {
      await part.step(signal);
    } catch (problem) {
      // Only a search shows that it waits, and can be stopped.
      if (!part.filter || problem.status !== THROTTLED || !problem.retryable) throw problem;
      this.throttled += 1;
      await new Promise((done) => setTimeout(done, problem.retryAfterMs || 1_000));
      this.throttled -= 1;
    }
  }

  /** What was read so far. If `complete`, `next` starts the following page, if there is one. */
  get page() {
    const parts = this.#parts;
    const sum = (of) => parts.reduce((total, part) => total + of(part), 0);
    const { records, taken } = merge(parts, this.#down);
    const complete = parts.every((part) => part.complete);
    const more = complete && parts.some((part, index) => !part.ended || taken[index] < part.records.length);
    const rests = () => parts.map((part, index) => [part.partition, part.restAfter(taken[index])]);
    const covered = sum((part) => (part.complete ? part.offsets : Math.min(part.searched, part.offsets)));
    return {
      records,
      complete,
      unread: parts.filter((part) => !part.complete).map((part) => part.partition),
      next: more ? Object.fromEntries(rests()) : null,
      searched: sum((part) => part.searched),
      progress: covered / Math.max(1, sum((part) => part.offsets)),
      throttled: this.throttled > 0,
    };
  }
}

/** Reads up to a page of one partition, with one request for each step. */
class PartitionReader {
  /** In reading direction. */
  records = [];
  /** Whether nothing is left in reading direction. */
  ended = false;
  searched = 0;
  /** The most offsets that must be read. */
  offsets = 0;
  tail = null;
  cursor = null;

  constructor(topic, { partition, start_offset: start }, at, filter) {
    Object.assign(this, { topic, partition, first: start ?? 0, at, filter });
  }

  get complete() {
    return this.ended || this.records.length >= PAGE;
  }

  async step(signal) {
    const ask = (query) => call("GET", `${topicPath(this.topic)}/records?${new URLSearchParams(query)}`, { signal });
    const { partition, cursor } = this;
    if (this.tail === null) {
      this.tail = (await ask({ partition, from: "latest", limit: 1 })).tail;
      this.begin();
      return;
    }
    const { from, until, limit } = this.range;
    const start = cursor ? { cursor } : { partition, from: this.startAt(from) };
    try {
      const page = await ask({ ...start, until: `offset:${until}`, limit, ...this.filter });
      this.cursor = page.next;
      this.searched += page.searched ?? page.records.length;
      this.take(page);
    } catch (problem) {
      if (problem.status !== OUT_OF_RANGE || start.from === "earliest") throw problem;
      // Retention has removed the position. The messages that remain come after it.
      this.cursor = null;
      this.skipRemoved();
    }
  }

  startAt(from) {
    if (typeof from !== "number") return from;
    return from <= this.first ? "earliest" : `offset:${from}`;
  }
}

class ForwardReader extends PartitionReader {
  begin() {
    const offset = /^(?:offset:)?(\d+)$/.exec(this.at);
    if (offset) this.at = Number(offset[1]);
    // The offset may be beyond the end of this partition, but exist in others.
    this.offsets = Math.max(0, this.tail - Math.max(this.first, offset ? this.at : 0));
    this.ended = this.offsets === 0;
  }

  get range() {
    return { from: this.at, until: this.tail, limit: PAGE - this.records.length };
  }

  take({ records, next }) {
    this.records.push(...records);
    this.ended = !next;
  }

  skipRemoved() {
    this.at = "earliest";
  }

  restAfter(taken) {
    return this.records[taken]?.offset ?? (this.ended ? this.tail : this.records.at(-1).offset + 1);
  }
}

/**
 * Brokers read only forwards, so this reads windows of offsets that end at `at`. Compaction or a
 * filter can leave any number of them empty.
 */
class BackwardReader extends PartitionReader {
  #width = PAGE;
  /** The messages of the current window, and the value of `searched` before it. */
  #window = [];
  #searchedBefore = 0;
  /** An offset from which on there is at least a page of messages, once one is known. */
  #enough = Infinity;

  begin() {
    this.at = typeof this.at === "number" ? Math.min(this.at, this.tail) : this.tail;
    this.offsets = Math.max(0, this.at - this.first);
    this.ended = this.offsets === 0;
  }

  get range() {
    const from = Math.max(this.first, this.at - this.#width);
    // One more than a page shows that the window has too many messages.
    return { from, until: this.at, limit: PAGE + 1 - this.#window.length };
  }

  take({ records, next }) {
    this.#window.push(...records);
    if (next && this.#window.length <= PAGE) return;
    if (next) {
      // The newest messages of the window were not reached, so a narrower one replaces it.
      this.#enough = this.#window[0].offset;
      this.searched = this.#searchedBefore;
    } else {
      this.records.push(...this.#window.reverse());
      this.at = this.range.from;
      this.ended = this.at <= this.first;
    }
    this.#width = Math.max(PAGE, Math.ceil(this.#nextWidth()));
    this.cursor = null;
    this.#window = [];
    this.#searchedBefore = this.searched;
  }

  /** Aims at a page of messages, by the density of the window that has just ended. */
  #nextWidth() {
    if (this.#enough < this.at) return (this.at - this.#enough) / 2;
    const searched = this.searched - this.#searchedBefore;
    return this.#width * Math.min(GROWTH, PAGE / this.#window.length, WINDOW_MESSAGES / searched);
  }

  skipRemoved() {
    this.first = this.range.from;
  }

  restAfter(taken) {
    return taken < this.records.length ? this.records[taken].offset + 1 : this.at;
  }
}

/** Merges the partitions by time until the page is full. `taken` counts the messages of each. */
function merge(parts, down) {
  const heads = parts.map((part) => ({ records: part.records, index: 0 }));
  const records = [];
  while (records.length < PAGE) {
    const left = heads.filter((head) => head.index < head.records.length);
    if (left.length === 0) break;
    const timeOf = (head) => head.records[head.index].timestamp;
    const sooner = (a, b) => (down ? timeOf(b) > timeOf(a) : timeOf(b) < timeOf(a));
    const best = left.reduce((best, head) => (sooner(best, head) ? head : best));
    records.push(best.records[best.index]);
    best.index += 1;
  }
  return { records, taken: heads.map((head) => head.index) };
}
