// Follows a topic over the gateway's WebSocket, and keeps its latest messages.
//
// A page cannot stop reading a WebSocket. So that nothing piles up in the browser, the socket is
// closed during a pause, and whenever more arrives than the page can show: more than a budget, or so
// much that the answer to a ping waits behind it for a whole poll.
import { Problem } from "./api.js";
import { Arrival, POLL_MS } from "./freshness.js";
import { contains } from "./record.js";
import { Rows } from "./rows.js";

/** How many stored messages are shown first: of each partition, and of all. */
const HISTORY = 20;
const HISTORY_TOTAL = 400;
const SHOW_EVERY_MS = 100;
/** After drawing, the page waits this many times as long as that has taken. */
const REST_FACTOR = 3;
/** What the page takes in the time of one poll. */
const BUDGET = { messages: 4_000, characters: 16 * 2 ** 20 };
const SUBSCRIPTION = { type: "subscribe", client_id: "live", policy: "skip_to_latest", raw: true, background: true };

export class Tail {
  /** `connecting`, `live`, `lost` or `refused`. */
  state = "connecting";
  problem = null;
  #all = new Rows();
  /** Has its own limit, so that other messages do not push a match out. */
  #matches = null;
  #wanted = "";
  #topic;
  #changed;
  #socket = null;
  /** Of the socket's last message. */
  #arrival = null;
  #budget = null;
  /** The next offset of each partition, once a subscription has begun. */
  #next = null;
  /** The next subscription begins with the newest messages. */
  #skips = false;
  /** Whether this socket has brought a message that the page did not have. */
  #hasNews = false;
  /** The socket's last message before the ping that has no answer yet. */
  #beforePing = null;
  #ticker = null;
  #isChanged = false;
  #drawing = null;

  /** Begins paused. */
  constructor(topic, changed) {
    this.#topic = topic;
    this.#changed = changed;
  }

  /** The latest rows, or the latest that match the filter. */
  get rows() {
    return (this.#matches ?? this.#all).list;
  }

  filter(wanted) {
    // A longer text narrows the matches, some of which are older than all other rows.
    const narrows = this.#matches && wanted.includes(this.#wanted);
    const earlier = narrows ? this.#matches : this.#all;
    this.#matches = wanted ? new Rows((record) => contains(record, wanted), earlier.list) : null;
    this.#wanted = wanted;
  }

  clear() {
    this.#all.list = [];
    if (this.#matches) this.#matches.list = [];
    this.#show();
  }

  /** The broker keeps the messages until `resume`. */
  pause() {
    clearInterval(this.#ticker);
    this.#ticker = null;
    this.#close("connecting");
  }

  resume() {
    if (this.#ticker !== null) return;
    this.#ticker = setInterval(() => this.#tick(), POLL_MS);
    this.#tick();
  }

  #tick() {
    this.#budget = { ...BUDGET };
    if (this.#socket && this.#arrival.isOld) this.#close("lost");
    if (this.#beforePing && this.#beforePing !== this.#arrival) this.#skip();

    if (!this.#socket) {
      this.#open();
    } else if (this.#socket.readyState === WebSocket.OPEN && !this.#beforePing) {
      this.#beforePing = this.#arrival;
      this.#send({ type: "ping" });
    }
  }

  #skip() {
    this.#skips = true;
    this.#close(this.state);
  }

  #open() {
    this.#socket = new WebSocket(new URL("/v1/ws", location.href.replace(/^http/, "ws")));
    this.#arrival = new Arrival();
    const request = { ...SUBSCRIPTION, topic: this.#topic.name, ...this.#start() };
    this.#hasNews = false;
    this.#socket.onopen = () => this.#send(request);
    this.#socket.onmessage = ({ data }) => this.#receive(data);
    this.#socket.onclose = () => this.#close("lost");
  }

  #start() {
    if (this.#next && !this.#skips) return { resume: this.#next };
    // The stored messages alone may be too much for the page.
    const history = this.#skips && !this.#hasNews ? 0 : HISTORY;
    return { last_n: Math.min(history, Math.ceil(HISTORY_TOTAL / this.#topic.partitions)) };
  }

  #send(request) {
    this.#socket.send(JSON.stringify(request));
  }

  /** The next tick opens another socket. */
  #close(state) {
    if (this.#socket) {
      this.#socket.onopen = this.#socket.onmessage = this.#socket.onclose = null;
      this.#socket.close();
      this.#socket = this.#beforePing = null;
    }
    this.state = state;
    this.#show();
  }

  #receive(text) {
    this.#arrival = new Arrival();
    const message = JSON.parse(text);
    if (message.type === "pong") this.#beforePing = null;
    if (message.type === "ack") this.#begin(message.resume);
    if (message.type === "event") this.#add(recordOf(message));
    if (message.type === "info" && message.msg === "gap") this.#passGap(message);
    if (message.type === "error") this.#fail(message);
    this.#show();

    this.#budget.messages -= 1;
    this.#budget.characters -= text.length;
    if (this.#budget.messages <= 0 || this.#budget.characters <= 0) this.#skip();
  }

  #begin(starts) {
    this.#next ??= starts;
    for (const [partition, start] of Object.entries(starts)) {
      const next = this.#next[partition] ?? 0;
      if (this.#skips && start > next) this.#passGap({ partition, from: next, to: start, reason: "slow" });
    }
    this.#skips = false;
    this.state = "live";
    this.problem = null;
  }

  #add(record) {
    const next = this.#next[record.partition] ?? 0;
    if (record.offset < next) return;
    this.#hasNews = true;
    // The gateway names every gap, except the messages that no reader gets any more.
    this.#addGap("expired", record.offset - next, record.timestamp);
    this.#next[record.partition] = record.offset + 1;
    this.#all.addRecord(record);
    this.#matches?.addRecord(record);
  }

  #passGap({ partition, from, to, reason }) {
    this.#addGap(reason, to - from);
    this.#next[partition] = to;
  }

  #addGap(reason, messages, time) {
    if (messages <= 0) return;
    this.#all.addGap(reason, messages, time);
    this.#matches?.addGap(reason, messages, time);
  }

  #fail({ error, qrt: code, retryable }) {
    this.problem = new Problem(0, { title: "Cannot follow the topic", detail: error.message, code, retryable });
    if (!retryable) this.pause();
    this.#close(retryable ? "lost" : "refused");
  }

  #show() {
    this.#isChanged = true;
    this.#drawing ??= this.#draw();
  }

  async #draw() {
    await sleep(SHOW_EVERY_MS);
    while (this.#isChanged) {
      this.#isChanged = false;
      const began = performance.now();
      this.#changed();
      await new Promise(requestAnimationFrame);
      // The layout follows the callbacks of a frame.
      await sleep(0);
      await sleep(Math.max(SHOW_EVERY_MS, REST_FACTOR * (performance.now() - began)));
    }
    this.#drawing = null;
  }
}

const sleep = (ms) => new Promise((done) => setTimeout(done, ms));

/** An event in the form in which a page of a topic has its messages. */
function recordOf({ message, ts: timestamp, ...fields }) {
  return { ...fields, timestamp, id: message.id, value: message.payload, value_base64: message.payload_base64 };
}
