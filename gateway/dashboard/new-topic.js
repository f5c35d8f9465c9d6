// The dialog that creates a topic.
import { Problem, call, topicPath } from "./api.js";
import { Dialog } from "./dialog.js";
import { Component, html } from "./html.js";
import { link } from "./route.js";

const HOUR_MS = 3_600_000;
const KEPT = [
  ["for ever", 0], ["7 days", 168 * HOUR_MS], ["1 day", 24 * HOUR_MS], ["1 hour", HOUR_MS],
];
/** The size limit of topics in memory. */
const MEMORY_BYTES = 64 * 2 ** 20;
const NAME = "[A-Za-z0-9._\\-]{1,128}";

export class NewTopic extends Component {
  state = {
    name: "", partitions: 1, replicas: this.props.brokers ? Math.min(3, this.props.brokers) : "", kept: 0, storage: "file",
  };

  async create() {
    const { name, partitions, replicas, kept, storage } = this.state;
    const body = { partitions, replicas: replicas || undefined, retention_time_ms: kept, storage };
    if (storage === "memory") body.retention_bytes = MEMORY_BYTES;
    const { created } = await call("PUT", topicPath(name), { body });
    if (!created) throw new Problem(409, { title: "Nothing was created", detail: `The topic ${name} exists already.` });
    location.hash = link(["topics", name, "live"]);
  }

  set(field, as = String) {
    return (event) => this.setState({ [field]: as(event.target.value) });
  }

  render({ brokers, close }, { name, partitions, replicas, kept, storage }) {
    return html`
      <${Dialog} title="New topic" verb="Create topic" act=${() => this.create()} close=${close}>
        <label>Name
          <input value=${name} onInput=${this.set("name")} required pattern=${NAME} autofocus
                 spellcheck="false" autocomplete="off" title="Letters, digits, dot, dash and underscore" /></label>
        <div class="pair">
          <label>Partitions
            <input type="number" min="1" max="1024" value=${partitions} onInput=${this.set("partitions", Number)} />
            <small>Messages are ordered within a partition.</small></label>
          <label>Replicas
            <input type="number" min="1" max=${brokers} value=${replicas} placeholder="up to 3"
                   onInput=${this.set("replicas", (text) => Number(text) || "")} />
            <small>With 3 replicas, one broker may fail.</small></label>
        </div>
        <div class="pair">
          <label>Keep messages
            <select value=${kept} onChange=${this.set("kept", Number)}>
              ${KEPT.map(([words, ms]) => html`<option value=${ms}>${words}</option>`)}
            </select></label>
          <label>Storage
            <select value=${storage} onChange=${this.set("storage")}>
              <option value="file">on disk</option>
              <option value="memory">in memory, the last 64 MiB</option>
            </select></label>
        </div>
      <//>`;
  }
}
