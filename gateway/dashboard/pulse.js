// Polls the cluster's state from `/dashboard/pulse`. Pauses while the page is hidden.
import { Problem, call } from "./api.js";
import { percentile } from "./latency.js";

const INTERVAL_MS = 2_000;
const SAMPLES_MAX = 150;
/** Brokers exchange their counters once a second, so rates are computed over several samples. */
const RATE_SAMPLES = 3;
const LATENCY_SAMPLES = 5;

export class Pulse {
  /** The last successful response, or null. */
  now = null;
  /** The error of the last request, or null. */
  problem = null;
  /** When the last successful response arrived. */
  updatedAt = null;
  /** The user has ended the login on this page. */
  loggedOut = false;
  samples = [];
  #changed;
  #timer;
  #requesting = false;

  constructor(changed) {
    this.#changed = changed;
    document.addEventListener("visibilitychange", () => this.poll());
  }

  /** Requests the state now, and then every two seconds. */
  async poll() {
    clearTimeout(this.#timer);
    if (document.hidden || this.#requesting) return;
    this.#requesting = true;
    try {
      this.now = await call("GET", "/dashboard/pulse");
      this.updatedAt = Date.now();
      this.problem = null;
      this.loggedOut = false;
      this.#addSample();
    } catch (problem) {
      this.problem = problem;
      if (problem.status === 401) this.#forget();
    }
    this.#requesting = false;
    this.#changed();
    // Without a login, retry less often.
    const wait = this.problem?.status === 401 ? 10 * INTERVAL_MS : INTERVAL_MS;
    if (!document.hidden) this.#timer = setTimeout(() => this.poll(), wait);
  }

  /** Ends the login at the gateway. Throws a `Problem`. */
  async logOut() {
    await call("POST", "/logout");
    this.loggedOut = true;
    this.problem = new Problem(401);
    this.#forget();
    this.#changed();
  }

  /** The next login may be that of another user. */
  #forget() {
    this.now = null;
    this.samples = [];
  }

  #addSample() {
    const records = new Map(this.now.topics.map((topic) => [topic.name, topic.records]));
    const sample = { at: this.updatedAt / 1000, records, figures: this.now.figures };
    const before = this.samples.at(-RATE_SAMPLES) ?? this.samples[0];
    // After a pause, the charts have a gap.
    const fresh = before && sample.at - before.at < RATE_SAMPLES * INTERVAL_MS / 1000 * 2;
    sample.topics = fresh ? rates(before, sample) : new Map();
    sample.published = fresh ? sum(sample.topics.values()) : null;
    sample.delivered = fresh ? delivered(before, sample) : null;
    const earlier = this.samples.at(-LATENCY_SAMPLES) ?? this.samples[0];
    const acks = pairs(earlier, sample).map(([before, now]) => [before.ack, now.ack]);
    sample.p50 = percentile(acks, 0.5);
    sample.p99 = percentile(acks, 0.99);
    this.samples.push(sample);
    if (this.samples.length > SAMPLES_MAX) this.samples.shift();
  }

  /** Messages per second of a topic in each sample. */
  ratesOf(topic) {
    return this.samples.map((sample) => sample.topics.get(topic) ?? null);
  }
}

function rates(before, now) {
  const seconds = now.at - before.at;
  const rates = new Map();
  for (const [topic, records] of now.records) {
    // The counter of a recreated topic starts at 0.
    const more = records - (before.records.get(topic) ?? records);
    rates.set(topic, Math.max(0, more) / seconds);
  }
  return rates;
}

/** The counters of each broker in both samples, without brokers that restarted in between. */
function pairs(before, now) {
  const found = now.figures.map((own) => [before?.figures.find((one) => one.broker === own.broker), own]);
  return found.filter(([then, own]) => then && then.ack.at(-1)[1] <= own.ack.at(-1)[1]);
}

function delivered(before, now) {
  const both = pairs(before, now);
  if (both.length === 0) return null;
  const more = both.map(([then, own]) => Math.max(0, own.delivered - then.delivered));
  return sum(more) / (now.at - before.at);
}

const sum = (numbers) => [...numbers].reduce((all, one) => all + one, 0);
