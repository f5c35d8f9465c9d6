// Shows stored messages page by page. The URL fragment holds the position and the search.
import { count, plural } from "./format.js";
import { Component, html } from "./html.js";
import { PageReader } from "./pages.js";
import { Leaderless, ProblemNote, leaderlessOf } from "./problem.js";
import { Record, RecordTitles, keyed, positionOf } from "./record.js";
import { link } from "./route.js";
import { SearchForm, SearchStatus, filterOf } from "./search.js";

/** With more partitions than this, only one is shown at a time, except in a search. */
const MERGED_PARTITIONS_MAX = 32;
const PROGRESS_EVERY_MS = 250;

export class Messages extends Component {
  state = { page: null, problem: null, loading: false };

  componentDidMount() {
    this.load();
  }

  componentDidUpdate(before) {
    if (before.route !== this.props.route) {
      // The link to the next page is at the bottom, so start again at the top.
      scrollTo(0, 0);
      this.load();
    } else if (before.topic !== this.props.topic && this.canContinue) {
      this.read();
    }
  }

  /** Whether a part of the page is missing that may be readable now. */
  get canContinue() {
    const { page, problem, loading } = this.state;
    if (loading || this.reading.signal.aborted || problem?.retryable === false) return false;
    return page.unread.some((partition) => !this.leaderless.includes(partition));
  }

  get leaderless() {
    return leaderlessOf(this.props.topic);
  }

  componentWillUnmount() {
    this.reading?.abort();
  }

  get position() {
    const { query } = this.props.route;
    const filter = filterOf(query);
    const merges = filter !== null || this.props.topic.partition_list.length <= MERGED_PARTITIONS_MAX;
    const asked = query.get("partition") ?? (merges ? null : "0");
    const from = query.get("from") ?? "newest";
    return { from, asked, merges, filter, at: query.get("at"), down: from === "newest" };
  }

  get partitions() {
    const { asked } = this.position;
    return this.props.topic.partition_list.filter((one) => asked === null || String(one.partition) === asked);
  }

  load() {
    const { topic } = this.props;
    this.known = topic.records;
    const { from, at, down, filter } = this.position;
    const { partitions } = this;
    const begin = { newest: "latest", oldest: "earliest" }[from] ?? from;
    const positions = Object.fromEntries(partitions.map((one) => [one.partition, begin]));
    this.reader = new PageReader(topic.name, partitions, { ...positions, ...readPositions(at) }, down, filter);
    this.read();
  }

  /** Reads the page, or the rest of it. What has arrived is shown while the rest takes its time. */
  async read() {
    this.reading?.abort();
    const { signal } = this.reading = new AbortController();
    const { reader } = this;
    const { filter } = this.position;
    const show = () => {
      if (!signal.aborted) this.setState({ page: reader.page });
    };
    this.setState({ loading: true, problem: null });
    if (filter) show();
    const timer = setInterval(show, PROGRESS_EVERY_MS);
    try {
      await reader.read(signal, this.leaderless);
      this.setState({ page: reader.page, loading: false });
    } catch (problem) {
      if (!signal.aborted) this.setState({ page: reader.page, problem, loading: false });
    } finally {
      clearInterval(timer);
    }
  }

  stop() {
    this.reading.abort();
    this.setState({ page: this.reader.page, loading: false });
  }

  go(changes) {
    const query = { ...Object.fromEntries(this.props.route.query), at: null, ...changes };
    const address = link(["topics", this.props.topic.name, "messages"], query);
    if (address === location.hash) this.load();
    else location.hash = address;
  }

  /** The number of messages that arrived since the newest page was read. */
  get fresh() {
    const { at, down } = this.position;
    return down && !at && this.state.page ? Math.max(0, this.props.topic.records - this.known) : 0;
  }

  /** The part of the topic that this page covers, in words that follow "message". */
  get scope() {
    const { from, asked, at } = this.position;
    const isWhole = !at && (from === "newest" || from === "oldest");
    return (asked === null ? "" : ` of partition ${asked}`) + (isWhole ? "" : " from this position on");
  }

  render({ topic, rights }, { page, problem, loading }) {
    const { from, asked, merges, filter, at, down } = this.position;
    const { fresh, scope } = this;
    const records = page?.records ?? [];
    const exists = this.partitions.length > 0;
    return html`
      <div class="tools">
        <${From} key=${from} from=${from} go=${(from) => this.go({ from })} />
        ${topic.partitions > 1 && html`<${ChoosePartition} ...${{ topic, asked, merges }} go=${(partition) => this.go({ partition })} />`}
        <${SearchForm} filter=${filter} go=${(search) => this.go(search)} />
        <button onClick=${() => this.load()} disabled=${loading}>${fresh ? `Show ${count(fresh)} new` : "Refresh"}</button>
      </div>
      ${problem && html`<${ProblemNote} problem=${problem} again=${() => this.read()} />`}
      ${page && !page.complete && html`<${Unread} page=${page} leaderless=${this.leaderless} loading=${loading && !filter} />`}
      ${filter && page && html`<${SearchStatus} ...${{ filter, page, scope }} running=${loading}
        stop=${() => this.stop()} resume=${() => this.read()} />`}
      ${!exists && html`<p class="empty">The topic has no partition ${asked}.</p>`}
      ${exists && !filter && !loading && page?.complete && records.length === 0 && html`<${Nothing} topic=${topic} rights=${rights} scope=${scope} />`}
      ${records.length > 0 && html`
        <ol class="records ${loading && !filter ? "loading" : ""} ${keyed(records)}">
          <${RecordTitles} />
          ${records.map((record) => html`<${Record} key=${positionOf(record)} record=${record}
            open=${from === `offset:${record.offset}` && !at} />`)}
        </ol>`}
      ${page?.complete && (records.length > 0 || at) && html`
        <div class="pager">
          ${at && html`<button onClick=${() => history.back()}>Back</button>`}
          <button disabled=${!page.next} onClick=${() => this.go({ at: writePositions(page.next) })}>
            ${down ? "Older" : "Newer"}</button>
          <span class="quiet">${plural(records.length, "message")}
            ${page.next ? "" : down ? ", to the oldest" : ", to the newest"}</span>
        </div>`}`;
  }
}

/** Says why a page is not complete. A search has its own progress. */
function Unread({ page, leaderless, loading }) {
  const missing = page.unread.filter((partition) => leaderless.includes(partition));
  if (missing.length === 0) return loading && html`<p class="quiet" role="status">Loading …</p>`;
  return html`<${Leaderless} partitions=${missing} />`;
}

const STARTS = { newest: "Newest first", oldest: "Oldest first", offset: "From offset", time: "From time" };

/** Selects where to start: newest, oldest, an offset or a time. */
class From extends Component {
  state = { kind: this.props.from.split(":")[0], value: valueOf(this.props.from) };

  choose(kind) {
    this.setState({ kind, value: "" });
    if (kind === "newest" || kind === "oldest") this.props.go(kind);
  }

  submit(event) {
    event.preventDefault();
    const { kind, value } = this.state;
    this.props.go(kind === "time" ? `time:${new Date(value).toISOString()}` : `offset:${value}`);
  }

  render(_, { kind, value }) {
    const input = (event) => this.setState({ value: event.target.value });
    return html`
      <form class="from" onSubmit=${(event) => this.submit(event)}>
        <select aria-label="Start" value=${kind} onChange=${(event) => this.choose(event.target.value)}>
          ${Object.entries(STARTS).map(([kind, words]) => html`<option value=${kind}>${words}</option>`)}
        </select>
        ${kind === "offset" && html`
          <input type="number" min="0" required aria-label="Offset" value=${value} onInput=${input} />`}
        ${kind === "time" && html`
          <input type="datetime-local" step="1" required aria-label="Time" value=${value} onInput=${input} />`}
        ${(kind === "offset" || kind === "time") && html`<button>Go</button>`}
      </form>`;
  }
}

function valueOf(from) {
  const [kind, ...rest] = from.split(":");
  if (kind !== "time") return rest.join(":");
  const date = new Date(rest.join(":"));
  // The address may have a time ago, such as -1h.
  if (Number.isNaN(date.getTime())) return "";
  // The input takes local time without a time zone.
  return new Date(date - date.getTimezoneOffset() * 60_000).toISOString().slice(0, 19);
}

const ChoosePartition = ({ topic, asked, merges, go }) => html`
  <select aria-label="Partition" value=${asked ?? ""} onChange=${(event) => go(event.target.value)}>
    ${merges && html`<option value="">All partitions</option>`}
    ${topic.partition_list.map(({ partition }) => html`<option value=${partition}>Partition ${partition}</option>`)}
  </select>`;

const Nothing = ({ topic, rights, scope }) => (topic.records === 0 && rights.may_publish
  ? html`<div class="empty"><p>No messages yet. Publish one under${" "}
      <a href=${link(["topics", topic.name, "live"])}>Live</a>, or in a terminal:</p>
      <pre>quorate pub ${topic.name} hello</pre></div>`
  : html`<p class="empty">No messages${scope} are stored.</p>`);

const writePositions = (positions) => Object.entries(positions).map((pair) => pair.join(":")).join(".");

const readPositions = (text) => Object.fromEntries((text ?? "").split(".").filter(Boolean)
  .map((pair) => pair.split(":").map(Number)));
