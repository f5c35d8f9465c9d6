// Polls the cluster's state from `/dashboard/pulse`. Pauses while the page is hidden.
import { Problem, call } from "./api.js";
import { Arrival, POLL_MS } from "./freshness.js";

/** The gateway sends this many samples of each topic. */
const TOPIC_SAMPLES = 30;
const NO_CHARTS = { samples: [], topics: new Map(), incomplete: false, sampledAt: null };

export class Pulse {
  /** The last successful response, or null. */
  now = null;
  /** The error of the last request, or null. */
  problem = null;
  /** Of `now`; before the first response, the start of the page. */
  arrival = new Arrival();
  /** The user has ended the login on this page. */
  loggedOut = false;
  /** The last hour. */
  charts = NO_CHARTS;
  #topics = new Map();
  #changed;
  #timer;
  #requesting = false;

  constructor(changed) {
    this.#changed = changed;
    document.addEventListener("visibilitychange", () => this.poll());
    // What the page shows gets old while no response comes.
    setInterval(changed, POLL_MS / 2);
  }

  /** Whether `now` can be taken for the present state. */
  get isCurrent() {
    return !this.problem && !this.arrival.isOld;
  }

  /** The topic with this name, if it exists and the user may see it. */
  topic(name) {
    return this.#topics.get(name);
  }

  /** Requests the state now, and then every two seconds. */
  async poll() {
    clearTimeout(this.#timer);
    if (document.hidden || this.#requesting) return;
    this.#requesting = true;
    try {
      const now = await call("GET", "/dashboard/pulse");
      await this.#loadCharts(now);
      this.now = now;
      this.#topics = new Map(now.topics.map((topic) => [topic.name, topic]));
      this.arrival = new Arrival();
      this.problem = null;
      this.loggedOut = false;
    } catch (problem) {
      this.problem = problem;
      if (problem.status === 401) this.#forget();
    }
    this.#requesting = false;
    this.#changed();
    // Without a login, retry less often.
    const wait = this.problem?.status === 401 ? 10 * POLL_MS : POLL_MS;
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
    this.charts = NO_CHARTS;
  }

  /** Messages per second of a topic in the last minutes, oldest first. */
  ratesOf({ name, rate }) {
    const recorded = this.charts.topics.get(name) ?? [];
    const length = Math.min(TOPIC_SAMPLES, this.charts.samples.length);
    return [...Array.from({ length }, (_, age) => recorded[age] ?? 0).reverse(), rate];
  }

  /** Requests the last hour if the gateway has a new sample of it. */
  async #loadCharts({ sampled_at: sampledAt }) {
    if (sampledAt === this.charts.sampledAt) return;
    const { samples, topics, incomplete } = await call("GET", "/dashboard/charts");
    this.charts = { samples, topics: new Map(Object.entries(topics)), incomplete, sampledAt };
  }
}
