// The open connections of all brokers, and what their publishes wait for.
import { count, duration, millis, perSecond, plural, visible } from "./format.js";
import { nameOf } from "./health.js";
import { html } from "./html.js";
import { Table } from "./listing.js";
import { PolledView } from "./polled.js";

const HEAD = ["Principal", "Client id", "Version", "Address", "Broker", "Age", "Round trip", "In", "Out", "Waits for"];
const none = () => html`<span class="quiet">–</span>`;

/** The brokers look for the text `wanted`, because a list has only the busiest connections. */
export class Connections extends PolledView {
  get path() {
    return `/v1/cluster/clients?${new URLSearchParams({ filter: this.props.wanted })}`;
  }

  render({ pulse }, { found }) {
    const name = (id) => nameOf(pulse.now.cluster, id);
    return html`
      <section class="connections">
        ${found && html`<${PublishWaits} waits=${found.publish_waits} name=${name} />`}
        <h2>Connections</h2>
        ${this.status()}
        ${found?.unanswered.map(({ broker, reason }) => html`
          <p class="warn">The connections of ${name(broker)} are missing: ${reason}</p>`)}
        ${found?.matching === 0 && html`<p class="quiet">No connection matches.</p>`}
        ${found?.matching > 0 && html`
          <${Table} head=${HEAD} numbers=${[5, 6, 7, 8]} rows=${found.clients.toSorted(byName).map((client) => row(client, name))} />`}
        ${found?.matching > found?.clients.length && html`
          <p class="quiet">The ${count(found.clients.length)} busiest of ${plural(found.matching, "connection")}. Search for others above.</p>`}
      </section>`;
  }
}

/** The brokers sort by traffic, which would move the rows each second. */
function byName(one, other) {
  const key = (client) => [client.principal, client.client_id, client.broker, client.address].join("\n");
  return key(one).localeCompare(key(other), "en", { numeric: true });
}

function row(client, name) {
  const mean = client.mean_wait_us === null ? "" : ` ${millis(client.mean_wait_us / 1000)}`;
  const traffic = (bytes) => (bytes > 0 ? perSecond(bytes) : none());
  return [
    client.principal,
    visible(client.client_id) || none(),
    visible(client.version) || none(),
    `${client.address} (${client.transport.toUpperCase()})`,
    name(client.broker),
    duration(Math.round(client.age_ms / 1000)),
    client.round_trip_us === null ? none() : millis(client.round_trip_us / 1000),
    traffic(client.received_bytes_per_second),
    traffic(client.sent_bytes_per_second),
    client.waits_for ? html`<span class="warn">${client.waits_for}${mean}</span>` : none(),
  ];
}

function PublishWaits({ waits, name }) {
  const distinct = (field) => [...new Set(waits.map((wait) => wait[field]))];
  const causes = distinct("cause");
  const cell = (broker, cause) => {
    const batches = waits.find((wait) => wait.broker === broker && wait.cause === cause)?.batches;
    return batches >= 0.005 ? batches.toFixed(2) : none();
  };
  const rows = distinct("broker").map((broker) => [name(broker), ...causes.map((cause) => cell(broker, cause))]);

  return html`
    <h2>What publishes wait for</h2>
    <p class="quiet">The mean number of waiting batches in the last second.</p>
    <${Table} head=${["Broker", ...causes]} numbers=${causes.map((_, at) => at + 1)} rows=${rows} />`;
}
