// One topic, with tabs for messages, live messages and partitions.
import { topicPath } from "./api.js";
import { bytes, count, plural, rate } from "./format.js";
import { html } from "./html.js";
import { Live } from "./live.js";
import { Messages } from "./messages.js";
import { Partitions } from "./partitions.js";
import { PolledView } from "./polled.js";
import { ProblemNote } from "./problem.js";
import { link } from "./route.js";

const TABS = [["Messages", "messages", Messages], ["Live", "live", Live], ["Partitions", "partitions", Partitions]];

export class Topic extends PolledView {
  path = topicPath(this.props.name);

  render({ name, pulse, route }, { found: topic, problem }) {
    const [, , place = "messages"] = route.path;
    const [, , View] = TABS.find(([, path]) => path === place) ?? TABS[0];
    return html`
      <div class="trail"><a href=${link(["topics"])}>Topics</a> <h1 tabindex="-1">${name}</h1></div>
      <p class="facts">${topic && html`<${Facts} topic=${topic} perSecond=${pulse.now.topics.find((one) => one.name === name)?.rate} />`}</p>
      <nav class="tabs" aria-label="Topic">
        ${TABS.map(([words, path]) => html`
          <a href=${link(["topics", name, path])} aria-current=${path === place ? "page" : null}>${words}</a>`)}
      </nav>
      ${problem && problem.status !== 0 && html`<${ProblemNote} problem=${problem} again=${() => this.load()} />`}
      ${topic && html`<${View} topic=${topic} pulse=${pulse} route=${route} />`}`;
  }
}

const ACKS = {
  quorum: "acknowledged by a majority", leader: "acknowledged by the leader", none: "not acknowledged",
};

const Facts = ({ topic, perSecond }) => html`
  <span><b>${count(topic.records)}</b> messages published</span>
  <span class="pace"><b>${rate(perSecond)}</b> /s</span>
  <span><b>${bytes(topic.bytes)}</b></span>
  <span>${plural(topic.partitions, "partition")}, ${plural(topic.replicas, "replica")} each</span>
  <span>${topic.storage === "memory" ? "kept in memory" : "kept on disk"}, ${ACKS[topic.ack]}</span>
  <span>${plural(topic.subscribers, "subscriber")}</span>`;
