// The brokers, and the leader and replicas of each partition.
import { Replica, ReplicaLegend } from "./replicas.js";
import { bytes, duration, until } from "./format.js";
import { html } from "./html.js";
import { link } from "./route.js";

const STATES = {
  up: "up", suspect: "not responding", down: "down", draining: "draining", catching_up: "catching up",
};
const WEEK_MS = 7 * 86_400_000;

export function Brokers({ pulse }) {
  const { cluster } = pulse.now;
  return html`
    <h1 tabindex="-1">Brokers</h1>
    <${BrokerTable} cluster=${cluster} full />
    <section>
      <h2>Leaders and replicas</h2>
      <${Leaders} cluster=${cluster} />
    </section>`;
}

export const BrokerTable = ({ cluster, full }) => html`
  <div class="scroll"><table class="cards">
    <thead><tr>
      <th>Broker</th><th>State</th>
      <th class="number">Leaders</th><th class="number">Replicas</th>
      <th class="number">Disk free</th><th class="number">Certificate expires</th>
      <th class="number">Clock</th><th class="number">Uptime</th>
      ${full && html`<th>Client address</th><th>Peer address</th><th>Version</th>`}
    </tr></thead>
    <tbody>${cluster.brokers.map((broker) => html`<${Row} key=${broker.id} ...${{ broker, cluster, full }} />`)}</tbody>
  </table></div>`;

function Row({ broker, cluster, full }) {
  const gone = broker.state === "down" || broker.uptime_s === null;
  const known = (text) => (gone ? html`<span class="quiet">–</span>` : text);
  const ends = broker.cert_not_after;
  const soon = ends && Date.parse(ends) - Date.now() < WEEK_MS;
  const clock = broker.clock_error_us > 0 ? offset(broker.clock_offset_us) : "reference";
  return html`<tr>
    <th scope="row">${broker.name}
      ${broker.zone && html` <small title="The zone of this broker">zone ${broker.zone}</small>`}
      ${cluster.metadata.leader === broker.id && html` <small title="Leads the metadata group, which stores topics and replica assignments">metadata</small>`}</th>
    <td data-name="State"><span class="state ${broker.state}">${STATES[broker.state] ?? broker.state}</span></td>
    <td class="number" data-name="Leaders">${broker.leaders}</td>
    <td class="number" data-name="Replicas">${broker.replicas}</td>
    <td class="number" data-name="Disk free">${known(bytes(broker.disk_free_bytes))}</td>
    <td class="number ${soon ? "warn" : ""}" data-name="Certificate expires" title=${ends}>${ends ? until(ends) : "–"}</td>
    <td class="number" data-name="Clock" title="Difference to the clock of the broker that serves this page, ± ${broker.clock_error_us} µs">${known(clock)}</td>
    <td class="number" data-name="Uptime">${known(duration(broker.uptime_s))}</td>
    ${full && html`
      <td class="mono" data-name="Client address">${broker.client}</td><td class="mono" data-name="Peer address">${broker.peer}</td>
      <td data-name="Version">${broker.version}</td>`}
  </tr>`;
}

function offset(us) {
  const sign = us < 0 ? "−" : "+";
  const size = Math.abs(us);
  return size < 1_000 ? `${sign}${size} µs` : `${sign}${(size / 1_000).toFixed(1)} ms`;
}

/** A row per topic, a column per broker, and a dot per replica. */
function Leaders({ cluster }) {
  const partitions = cluster.partition_list;
  if (partitions.length === 0 && cluster.partitions.total > 0) {
    return html`<p class="quiet">There are too many partitions to show here. Open a topic to see its partitions.</p>`;
  }
  if (partitions.length === 0) return html`<p class="quiet">There are no topics yet.</p>`;
  const topics = Map.groupBy(partitions, (partition) => partition.topic);
  return html`
    <div class="scroll"><table class="leaders">
      <thead><tr><th>Topic</th>${cluster.brokers.map((broker) => html`<th>${broker.name}</th>`)}</tr></thead>
      <tbody>${[...topics].map(([topic, partitions]) => html`
        <tr key=${topic}>
          <th scope="row"><a href=${link(["topics", topic, "partitions"])}>${topic}</a></th>
          ${cluster.brokers.map(({ id }) => html`<td>${partitions
            .filter((partition) => partition.replicas.includes(id))
            .map((partition) => html`<${Replica} ...${{ cluster, partition, broker: id }} />`)}</td>`)}
        </tr>`)}</tbody>
    </table></div>
    <${ReplicaLegend} />`;
}
