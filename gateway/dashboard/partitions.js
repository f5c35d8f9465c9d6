// A topic's partitions, their replicas, and the topic's settings.
import { Replica, ReplicaLegend, lagOf, roleOf } from "./replicas.js";
import { DeleteTopic } from "./delete-topic.js";
import { bytes, count, exactBytes, exactDuration } from "./format.js";
import { nameOf } from "./health.js";
import { Component, html } from "./html.js";
import { link } from "./route.js";

export class Partitions extends Component {
  state = { deleting: false };

  render({ topic, rights, pulse }, { deleting }) {
    const { cluster } = pulse.now;
    return html`
      <div class="scroll" tabindex="0" role="group" aria-label="Partitions"><table class="cards">
        <thead><tr>
          <th>Partition</th><th>Leader</th><th>Replicas</th><th class="number">Lag</th>
          <th class="number">Term</th><th class="number">Oldest</th><th class="number">Next offset</th>
          <th class="number">On disk</th>
        </tr></thead>
        <tbody>${topic.partition_list.map((partition) => html`
          <${Row} key=${partition.partition} ...${{ topic, rights, partition, cluster }} />`)}</tbody>
      </table></div>
      <${ReplicaLegend} />
      <section>
        <h2>Settings</h2>
        <${Settings} topic=${topic} />
      </section>
      ${rights.may_delete && html`
        <p><button class="danger" onClick=${() => this.setState({ deleting: true })}>Delete topic …</button></p>`}
      ${deleting && html`<${DeleteTopic} topic=${topic} close=${() => this.setState({ deleting: false })} />`}`;
  }
}

function Row({ topic, rights, partition, cluster }) {
  const known = cluster?.partition_list.find((one) =>
    one.topic === topic.name && one.partition === partition.partition);
  const lagging = { ...partition, lags: known?.lags ?? [] };
  const lag = Math.max(0, ...partition.replicas.map((broker) => lagOf(lagging, broker)));
  // Only a replica that is not in sync is marked: under load, the last entries are always in
  // transit.
  const behind = partition.replicas.some((broker) => roleOf(partition, broker) === "behind");
  const brokers = cluster?.brokers.map(({ id }) => id) ?? partition.replicas;
  const at = (from, offset) => (rights.may_read
    ? html`<a href=${link(["topics", topic.name, "messages"], { partition: partition.partition, from })}>${count(offset)}</a>`
    : count(offset));
  return html`<tr>
    <th scope="row" data-name="Partition">${partition.partition}</th>
    <td data-name="Leader">${partition.leader === null ? html`<span class="state down">none</span>` : nameOf(cluster, partition.leader)}</td>
    <td data-name="Replicas"><span>${brokers.map((id) => partition.replicas.includes(id)
      ? html`<${Replica} cluster=${cluster} partition=${lagging} broker=${id} />`
      : html`<i class="replica" />`)}</span></td>
    <td class="number ${behind ? "warn" : ""}" data-name="Lag">${known ? count(lag) : "–"}</td>
    <td class="number" data-name="Term">${partition.term ?? "–"}</td>
    <td class="number" data-name="Oldest">${at("oldest", partition.start_offset)}</td>
    <td class="number" data-name="Next offset">${at("newest", partition.high_watermark)}</td>
    <td class="number" data-name="On disk">${bytes(partition.bytes)}</td>
  </tr>`;
}

const kept = (ms, none) => (ms === 0 ? none : exactDuration(ms));

function Settings({ topic }) {
  const settings = [
    ["Retention", kept(topic.retention_time_ms, "for ever")],
    ["Size limit", topic.retention_bytes === 0 ? "none" : `${exactBytes(topic.retention_bytes)} per partition`],
    ["Storage", topic.storage],
    ["Flush", topic.flush === "batch" ? "before each ack" : topic.flush],
    ["Ack level", topic.ack],
    ["Deduplication window", `${exactDuration(topic.dedup_window_ms)}${topic.dedup_ids_max < 0xffffffff ? `, at most ${count(topic.dedup_ids_max)} ids` : ""}`],
    ["Largest message", exactBytes(topic.record_bytes_max)],
    ["Publishers", topic.store_publisher ? "stored with each message" : "not stored"],
    ["Id", html`<code>${topic.id}</code>`],
  ];
  return html`<dl class="settings">${settings.map(([name, value]) => html`
    <div><dt>${name}</dt><dd>${value}</dd></div>`)}</dl>`;
}
