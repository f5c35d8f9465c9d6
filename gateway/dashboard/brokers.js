// The brokers, and the leader and replicas of each partition.
import { Replica, ReplicaLegend } from "./replicas.js";
import { bytes, count, duration, plural, until } from "./format.js";
import { html } from "./html.js";
import { TopicLink } from "./topic-link.js";

const STATES = {
  up: "up", suspect: "not responding", down: "down", draining: "draining", catching_up: "catching up",
};

export function Brokers({ pulse }) {
  const { cluster } = pulse.now;
  return html`
    <h1 tabindex="-1">Brokers</h1>
    <div class="notes standing">
      <${ZoneLoss} cluster=${cluster} />
      ${cluster.balancer_paused && html`
        <p><b class="warn">The balancer is paused.</b> It starts no move until <code>quorate cluster balance resume</code>.</p>`}
    </div>
    <${BrokerTable} pulse=${pulse} full />
    <section>
      <h2>Leaders and replicas</h2>
      <${Leaders} pulse=${pulse} cluster=${cluster} />
    </section>`;
}

/** Whether the cluster survives the loss of any zone, and if not, what would stop. */
function ZoneLoss({ cluster: { brokers, partitions, zones, survives_zone_loss: survives } }) {
  if (survives === null) return html`<p class="quiet">The brokers have no zones, so replicas are not spread over any.</p>`;
  // The answer is about where replicas are placed, not about which of them are available.
  if (survives && (partitions.under_replicated > 0 || brokers.some(({ state }) => state !== "up"))) {
    return html`<p><b class="warn">The loss of a zone may stop partitions now.</b>${" "}
      The cluster survives it when all brokers are up and in sync.</p>`;
  }
  if (survives) return html`<p><span class="state up">The cluster survives the loss of any one of its ${zones.length} zones.</span></p>`;
  const risks = zones.filter((zone) => zone.metadata_majority || zone.partition_majorities > 0).map((zone) => {
    const stopped = [
      zone.metadata_majority && "the metadata group",
      zone.partition_majorities > 0 && plural(zone.partition_majorities, "partition"),
    ];
    return `The loss of ${zone.name === null ? "the brokers without a zone" : zone.name} stops ${stopped.filter(Boolean).join(" and ")}.`;
  });
  return html`<p><b class="warn">The cluster does not survive the loss of every zone.</b> ${risks.join(" ")}</p>`;
}

export const BrokerTable = ({ pulse: { now: { cluster, rates } }, full }) => html`
  <div class="scroll" tabindex="0" role="group" aria-label="Brokers"><table class="cards brokers">
    <thead><tr>
      <th>Broker</th><th>State</th>
      <th class="number">Leaders</th><th class="number">Replicas</th>
      <th class="number">Disk free</th><th class="number">Certificate expires</th>
      <th class="number">Clock</th><th class="number">Uptime</th>
      ${full && html`<th>Client address</th><th>Peer address</th><th>Version</th>`}
    </tr></thead>
    <tbody>${cluster.brokers.map((broker) => html`<${Row} key=${broker.id} ...${{ broker, cluster, full }} now=${rates.at * 1000} />`)}</tbody>
  </table></div>`;

/** `now` is the time of the gateway, because that of the browser may be wrong. */
function Row({ broker, cluster, full, now }) {
  const gone = broker.state === "down" || broker.uptime_s === null;
  const known = (text) => (gone ? html`<span class="quiet">–</span>` : text);
  const ends = broker.cert_not_after;
  const soon = cluster.alarms.some((alarm) => alarm.broker === broker.id && alarm.code.startsWith("certificate_"));
  const state = broker.starting ? `starting ${broker.opened_replicas}/${broker.replicas}` : STATES[broker.state] ?? broker.state;
  const marks = [broker.leaving && "leaving", broker.cordoned && "cordoned"].filter(Boolean);
  const clock = broker.clock_error_us > 0 ? offset(broker.clock_offset_us) : "reference";
  return html`<tr>
    <th scope="row">${broker.name}
      ${broker.zone && html` <small title="The zone of this broker">zone ${broker.zone}</small>`}
      ${cluster.metadata.leader === broker.id && html` <small title="Leads the metadata group, which stores topics and replica assignments">metadata</small>`}</th>
    <td data-name="State"><span class="state ${broker.state}">
      ${state}${marks.map((mark) => html`, <b class="warn">${mark}</b>`)}</span></td>
    <td class="number" data-name="Leaders">${count(broker.leaders)}</td>
    <td class="number" data-name="Replicas">${count(broker.replicas)}</td>
    <td class="number" data-name="Disk free">${known(broker.starting ? "–" : bytes(broker.disk_free_bytes))}</td>
    <td class="number ${soon ? "warn" : ""}" data-name="Certificate expires" title=${ends}>${ends ? until(ends, now) : "–"}</td>
    <td class="number" data-name="Clock" title=${gone ? null : `Difference to the clock of the broker that serves this page, ± ${broker.clock_error_us} µs`}>${known(clock)}</td>
    <td class="number" data-name="Uptime">${known(duration(broker.uptime_s))}</td>
    ${full && html`
      <td class="mono" data-name="Client address">${broker.client}</td><td class="mono" data-name="Peer address">${broker.peer}</td>
      <td data-name="Version">${broker.version || "–"}</td>`}
  </tr>`;
}

function offset(us) {
  const sign = us < 0 ? "−" : "+";
  const size = Math.abs(us);
  return size < 1_000 ? `${sign}${size} µs` : `${sign}${(size / 1_000).toFixed(1)} ms`;
}

/** A row per topic, a column per broker, and a dot per replica. */
function Leaders({ pulse, cluster }) {
  const partitions = cluster.partition_list;
  if (partitions.length === 0 && cluster.partitions.total > 0) {
    return html`<p class="quiet">There are too many partitions to show here. Open a topic to see its partitions.</p>`;
  }
  if (partitions.length === 0) return html`<p class="quiet">There are no topics yet.</p>`;
  const topics = Map.groupBy(partitions, (partition) => partition.topic);
  return html`
    <div class="scroll" tabindex="0" role="group" aria-label="Leaders"><table class="leaders">
      <thead><tr><th>Topic</th>${cluster.brokers.map((broker) => html`<th>${broker.name}</th>`)}</tr></thead>
      <tbody>${[...topics].map(([topic, partitions]) => html`
        <tr key=${topic}>
          <th scope="row"><${TopicLink} pulse=${pulse} name=${topic} tab="partitions">${topic}<//></th>
          ${cluster.brokers.map(({ id }) => html`<td>${partitions
            .filter((partition) => partition.replicas.includes(id))
            .map((partition) => html`<${Replica} ...${{ cluster, partition, broker: id }} />`)}</td>`)}
        </tr>`)}</tbody>
    </table></div>
    <${ReplicaLegend} />`;
}
