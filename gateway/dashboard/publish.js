// Publishes one message and shows its receipt.
import { Problem, call, topicPath } from "./api.js";
import { millis } from "./format.js";
import { Component, html } from "./html.js";
import { ProblemNote } from "./problem.js";
import { positionOf } from "./record.js";

const RECEIPTS = 5;
const LEVELS = {
  quorum: "on the disks of a majority of replicas",
  "quorum-memory": "in the memory of a majority of replicas",
  leader: "in the leader's log",
  none: "sent without an ack",
};

export class Publish extends Component {
  state = { value: "", key: "", headers: "", partition: "", ack: "", busy: false, problem: null, receipts: [] };
  /** The last message without a receipt. The same content keeps its id, so it is stored once. */
  unconfirmed = null;

  async publish(event) {
    event?.preventDefault();
    if (this.state.busy) return;
    this.setState({ busy: true, problem: null });
    const began = performance.now();
    try {
      const receipt = await this.send();
      receipt.took = performance.now() - began;
      this.unconfirmed = null;
      this.setState(({ receipts }) => ({ receipts: [receipt, ...receipts].slice(0, RECEIPTS) }));
    } catch (problem) {
      this.setState({ problem });
    }
    this.setState({ busy: false });
  }

  async send() {
    const { value, key, partition, ack } = this.state;
    const record = { value, headers: readHeaders(this.state.headers) };
    if (key) record.key = key;
    if (partition) record.partition = Number(partition);
    const content = JSON.stringify(record);
    if (this.unconfirmed?.content !== content) this.unconfirmed = { content, id: crypto.randomUUID() };
    record.id = this.unconfirmed.id;

    const path = `${topicPath(this.props.topic.name)}/records${ack && `?ack=${ack}`}`;
    const { results: [result] } = await call("POST", path, { body: { records: [record] } });
    if (result.error) throw new Problem(result.error.status, result.error);
    return result;
  }

  render({ topic }, state) {
    const set = (field) => (event) => this.setState({ [field]: event.target.value });
    const keys = (event) => {
      if (event.key === "Enter" && (event.ctrlKey || event.metaKey)) this.publish(event);
    };
    return html`
      <form class="publish" aria-label="Publish a message" onKeyDown=${keys}
            onSubmit=${(event) => this.publish(event)}>
        <label>Message
          <textarea rows="4" value=${state.value} onInput=${set("value")} spellcheck="false"
                    placeholder='{"order": 17, "total": 29.90}'></textarea></label>
        <details>
          <summary>Key, headers, partition, ack</summary>
          <label>Key <input value=${state.key} onInput=${set("key")} autocomplete="off" spellcheck="false" /></label>
          <label>Headers <textarea rows="2" value=${state.headers} onInput=${set("headers")} spellcheck="false"
                                   placeholder="name: value"></textarea></label>
          <div class="pair">
            <label>Partition <select value=${state.partition} onChange=${set("partition")}>
              <option value="">by key</option>
              ${topic.partition_list.map(({ partition }) => html`<option>${partition}</option>`)}
            </select></label>
            <label>Wait for <select value=${state.ack} onChange=${set("ack")}>
              <option value="">topic's default</option><option>quorum</option><option>leader</option><option>none</option>
            </select></label>
          </div>
        </details>
        <div class="answers">
          ${state.busy ? html`<span class="quiet">Waiting for the broker …</span>` : html`<small class="quiet">Ctrl Enter</small>`}
          <button class="main" disabled=${state.busy}>Publish</button>
        </div>
        ${state.problem && html`<${ProblemNote} problem=${state.problem} again=${() => this.publish()}
          unknown="The message may have been stored. Publishing it again unchanged is safe, because it keeps its id." />`}
        <div role="status"><ul class="receipts">
          ${state.receipts.map((receipt) => html`<${Receipt} key=${receipt.took} receipt=${receipt} />`)}
        </ul></div>
      </form>`;
  }
}

const Receipt = ({ receipt }) => html`
  <li>
    <b class="place">${receipt.offset === null ? `Partition ${receipt.partition}` : positionOf(receipt)}</b> after ${millis(receipt.took)}
    <br /><span class="quiet">${receipt.duplicate && "stored by an earlier attempt, "}
      ${LEVELS[receipt.level] ?? receipt.level}${receipt.term && `, term ${receipt.term}`}</span>
  </li>`;

/** Parses one `name: value` per line. A name may be repeated. */
function readHeaders(text) {
  const headers = text.split("\n").filter((line) => line.trim()).map((line) => {
    const [name, ...value] = line.split(":");
    if (name.trim() && value.length > 0) return { name: name.trim(), value: value.join(":").trim() };
    throw new Problem(400, { title: "Nothing was published", detail: `The header “${line}” lacks a name or a colon.`, help: "Write name: value." });
  });
  const byName = [...Map.groupBy(headers, ({ name }) => name)];
  return Object.fromEntries(byName.map(([name, all]) => [name, all.map(({ value }) => value)]));
}
