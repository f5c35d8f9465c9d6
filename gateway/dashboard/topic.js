// One topic, with tabs for messages, live messages and partitions.
import { call, rightsOn, topicPath } from "./api.js";
import { bytes, count, noun, plural, rate } from "./format.js";
import { html } from "./html.js";
import { Live } from "./live.js";
import { Messages } from "./messages.js";
import { Partitions } from "./partitions.js";
import { PolledView } from "./polled.js";
import { link } from "./route.js";

const TABS = [
  { words: "Messages", path: "messages", View: Messages, isFor: (rights) => rights.may_read },
  { words: "Live", path: "live", View: Live, isFor: (rights) => rights.may_read || rights.may_publish },
  { words: "Partitions", path: "partitions", View: Partitions, isFor: () => true },
];

export class Topic extends PolledView {
  async fetch(signal) {
    const { name } = this.props;
    const [topic, rights] = await Promise.all([call("GET", topicPath(name), { signal }), rightsOn({ topic: name }, signal)]);
    return { topic, rights };
  }

  render({ name, pulse, route }, { found }) {
    const { topic, rights } = found ?? {};
    const tabs = TABS.filter(({ isFor }) => found && isFor(rights));
    const shown = tabs.find(({ path }) => path === route.path[2]) ?? tabs[0];
    // With the key, a topic that was created again shows nothing of the earlier one.
    return html`
      <div class="trail"><a href=${link(["topics"])}>Topics</a> <h1 tabindex="-1">${name}</h1></div>
      <p class="facts">${topic && html`<${Facts} topic=${topic} perSecond=${pulse.topic(name)?.rate} />`}</p>
      <nav class="tabs" aria-label="Topic">
        ${tabs.map((tab) => html`
          <a href=${link(["topics", name, tab.path])} aria-current=${tab === shown ? "page" : null}>${tab.words}</a>`)}
      </nav>
      ${this.status()}
      ${shown && html`<${shown.View} key=${topic.id} ...${{ topic, rights, pulse, route }} />`}`;
  }
}

const ACKS = {
  quorum: "acknowledged by a majority", leader: "acknowledged by the leader", none: "not acknowledged",
};

const Facts = ({ topic, perSecond }) => html`
  <span><b>${count(topic.records)}</b> ${noun(topic.records, "message")} published</span>
  <span class="pace"><b>${rate(perSecond)}</b> /s</span>
  <span><b>${bytes(topic.bytes)}</b></span>
  <span>${plural(topic.partitions, "partition")}, ${plural(topic.replicas, "replica")} each</span>
  <span>${topic.storage === "memory" ? "kept in memory" : "kept on disk"}, ${ACKS[topic.ack]}</span>
  <span>${plural(topic.subscribers, "subscriber")}</span>`;
