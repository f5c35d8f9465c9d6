// Shows messages as they arrive, and a form to publish one.
import { plural } from "./format.js";
import { Component, html } from "./html.js";
import { Leaderless, ProblemNote, leaderlessOf } from "./problem.js";
import { Publish } from "./publish.js";
import { Record, RecordTitles, keyed, positionOf } from "./record.js";
import { ROWS_MAX } from "./rows.js";
import { Tail } from "./tail.js";

const STATES = { connecting: "Connecting …", live: "Live", lost: "Connection lost, retrying", refused: "Stopped" };
const GAPS = {
  slow: "skipped: they arrive faster than this page can show them",
  expired: "expired",
  retention: "deleted by the topic's retention",
  data_loss: "lost by the cluster",
  unexplained: "missing for an unknown reason",
};

export const Live = ({ topic, rights }) => html`
  <div class="live">
    ${rights.may_publish && html`<${Publish} topic=${topic} />`}
    ${rights.may_read
      ? html`<${Arrivals} topic=${topic} rights=${rights} />`
      : html`<p class="empty">You may not read the messages of this topic.</p>`}
  </div>`;

class Arrivals extends Component {
  state = { paused: false, wanted: "" };
  tail = new Tail(this.props.topic, () => this.forceUpdate());
  seen = () => this.update();

  componentDidMount() {
    document.addEventListener("visibilitychange", this.seen);
    this.update();
  }

  /** The tail says when to draw. With every poll too, a slow page would do nothing else. */
  shouldComponentUpdate({ topic }, state) {
    return state !== this.state || String(leaderlessOf(topic)) !== String(leaderlessOf(this.props.topic));
  }

  componentWillUnmount() {
    document.removeEventListener("visibilitychange", this.seen);
    this.tail.pause();
  }

  pause(paused) {
    this.setState({ paused }, () => this.update());
  }

  /** Reads while the page is visible and not paused. */
  update() {
    if (this.state.paused || document.hidden) this.tail.pause();
    else this.tail.resume();
  }

  filter(wanted) {
    this.tail.filter(wanted);
    this.setState({ wanted });
  }

  render({ topic, rights }, { paused, wanted }) {
    const { rows, problem, state } = this.tail;
    const records = rows.map(({ record }) => record).filter(Boolean);
    return html`
      <section aria-label="Messages as they arrive">
        <div class="tools">
          <span class="state ${state === "live" && !paused ? "up" : "suspect"}" role="status">${paused ? "Paused" : STATES[state]}</span>
          <button aria-pressed=${paused} onClick=${() => this.pause(!paused)}>${paused ? "Resume" : "Pause"}</button>
          <button onClick=${() => this.tail.clear()}>Clear</button>
          <input type="search" class="find" placeholder="Show only messages with …" aria-label="Show only messages with"
                 value=${wanted} onInput=${(event) => this.filter(event.target.value)} />
        </div>
        ${problem && html`<${ProblemNote} problem=${problem} />`}
        <${Leaderless} partitions=${leaderlessOf(topic)} />
        ${state === "live" && records.length === 0 && html`<${Waiting} ...${{ topic, rights, wanted }} />`}
        <ol class="records ${keyed(records)}">
          ${records.length > 0 && html`<${RecordTitles} />`}
          ${rows.map((row, at) => (row.record
            ? html`<${Record} key=${positionOf(row.record)} record=${row.record} opened=${() => this.pause(true)} />`
            : html`<${Gap} key=${`gap ${at}`} row=${row} topic=${topic} />`))}
        </ol>
        ${rows.length === ROWS_MAX && html`<p class="quiet">Only the last ${ROWS_MAX} messages are shown. All are under Messages.</p>`}
      </section>`;
  }
}

function Gap({ row: { gap, messages }, topic }) {
  const isCompacted = gap === "expired" && topic.storage === "compacted";
  const reason = isCompacted ? "expired or replaced" : GAPS[gap] ?? GAPS.unexplained;
  return html`<li class="skipped ${gap === "expired" ? "quiet" : ""}">${plural(messages, "message")} ${reason}</li>`;
}

function Waiting({ topic, rights, wanted }) {
  if (wanted) return html`<p class="empty">No recent message contains “${wanted}”. Messages has a search of the whole topic.</p>`;
  if (topic.records > 0 || !rights.may_publish) return html`<p class="empty">Waiting for messages.</p>`;
  return html`
    <div class="empty">
      <p>No messages yet. Publish one here, or in a terminal:</p>
      <pre>quorate pub ${topic.name} hello --count 10 --rate 1</pre>
    </div>`;
}
