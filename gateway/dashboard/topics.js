// The list of topics, and a button to create one.
import { bytes, count, plural, rate } from "./format.js";
import { Component, html } from "./html.js";
import { NewTopic } from "./new-topic.js";
import { link } from "./route.js";
import { SortedTable } from "./sorted-table.js";
import { Spark } from "./spark.js";

const COLUMNS = [
  { title: "Topic", field: "name" },
  { title: "Messages/s", field: "rate", classes: "number" },
  { title: "Last 5 minutes", classes: "wide lately" },
  { title: "Published", field: "records", classes: "number wide" },
  { title: "On disk", field: "bytes", classes: "number wide" },
  { title: "Subscribers", field: "subscribers", classes: "number wide" },
  { title: "Partitions", field: "partitions", classes: "number wide" },
  { title: "Replicas", field: "replicas" },
];

export class Topics extends Component {
  state = { wanted: "", creating: false };

  render({ pulse }, { wanted, creating }) {
    const { topics, cluster, caller } = pulse.now;
    const found = topics.filter((topic) => topic.name.toLowerCase().includes(wanted.toLowerCase()));
    return html`
      <div class="head">
        <h1 tabindex="-1">Topics</h1>
        <input type="search" class="find" placeholder="Find a topic" aria-label="Find a topic"
               value=${wanted} onInput=${(event) => this.setState({ wanted: event.target.value })} />
        ${caller.may_create && html`
          <button class="main" onClick=${() => this.setState({ creating: true })}>New topic</button>`}
      </div>
      ${topics.length === 0 ? html`<${NoTopics} caller=${caller} />` : html`<${TopicTable} topics=${found} pulse=${pulse} />`}
      ${topics.length > 0 && found.length === 0 && html`<p class="empty">No topic name contains “${wanted}”.</p>`}
      ${creating && html`
        <${NewTopic} brokers=${cluster?.brokers.length} close=${() => this.setState({ creating: false })} />`}`;
  }
}

const NoTopics = ({ caller }) => !caller.may_create ? html`
  <p class="empty">There is no topic that ${caller.name} may see.</p>` : html`
  <div class="empty">
    <p>There are no topics${!caller.may_administer && ` that ${caller.name} may see`} yet. Create one here, or in a terminal:</p>
    <pre>quorate topic create orders${"\n"}quorate pub orders hello</pre>
  </div>`;

export function TopicTable({ topics, pulse }) {
  if (topics.length === 0 && pulse.now.topics.length === 0) return html`<${NoTopics} caller=${pulse.now.caller} />`;
  return html`
    <${SortedTable} label="Topics" classes="topics" columns=${COLUMNS} items=${topics}
                    row=${(topic) => html`<${Row} key=${topic.name} topic=${topic} pulse=${pulse} />`} />`;
}

function Row({ topic, pulse }) {
  return html`<tr>
    <th scope="row"><a href=${link(["topics", topic.name])}>${topic.name}</a></th>
    <td class="number rate">${rate(topic.rate)}</td>
    <td class="wide lately"><${Spark} values=${pulse.ratesOf(topic)} /></td>
    <td class="number wide">${count(topic.records)}</td>
    <td class="number wide">${bytes(topic.bytes)}</td>
    <td class="number wide">${count(topic.subscribers)}</td>
    <td class="number wide">${topic.partitions}</td>
    <td><${Replicas} topic=${topic} cluster=${pulse.now.cluster} /></td>
  </tr>`;
}

/** The number of replicas, and whether all of them are in sync. */
function Replicas({ topic, cluster }) {
  if (!cluster) return topic.replicas;
  const own = cluster.partition_list.filter((partition) => partition.topic === topic.name);
  const short = own.filter((partition) => partition.in_sync.length < partition.replicas.length);
  const dead = own.filter((partition) => partition.leader === null);
  if (dead.length > 0) return html`<span class="state down">${dead.length} without leader</span>`;
  if (short.length === 0) return html`<span class="state up">${topic.replicas}</span>`;
  const lag = Math.max(0, ...short.flatMap((partition) => partition.lags.map((one) => one.entries)));
  const complete = Math.min(...short.map((partition) => partition.in_sync.length));
  return html`<span class="state suspect" title=${lag > 0 ? `up to ${plural(lag, "entry", "entries")} behind` : null}>
    ${complete} of ${topic.replicas}</span>`;
}
