// The principals that use the cluster, or did within the last hour.
import { Charts } from "./charts.js";
import { Connections } from "./connections.js";
import { bytes, count, duration, perSecond, rate } from "./format.js";
import { nameOf } from "./health.js";
import { html } from "./html.js";
import { Listing } from "./listing.js";

export const CLIENT_CHARTS = [
  {
    title: "Open connections", format: count, axis: count, least: 4,
    lines: [{ name: "QUIC", field: "connections", tone: "main" }, { name: "HTTP streams", field: "streams", tone: "second" }],
  },
  {
    title: "Bytes per second", format: bytes, axis: (n) => bytes(n).replace(".0 ", " "), least: 2048, base: 1024,
    lines: [{ name: "published", field: "published_bytes", tone: "main" }, { name: "delivered", field: "delivered_bytes", tone: "second" }],
  },
];

/** Brokers sum the principals that they have no room for under an empty name. */
const OTHERS = "all other principals";

const ago = (seconds) => (seconds <= 60 ? "in the last minute" : `${duration(seconds)} ago`);

export class Clients extends Listing {
  path = "/dashboard/clients";
  title = "Clients";
  noun = "principal";
  head = ["Principal", "Active", "QUIC connections", "HTTP streams", "HTTP requests/s", "Published", "Delivered", "Connected to"];
  numbers = [2, 3, 4, 5, 6];
  empty = "No client was connected in the last hour.";

  /** Active principals first. An order by rate would move the rows with every poll. */
  items = (found) => Object.entries(found.principals)
    .map(([name, client]) => ({ name: name || OTHERS, ...client }))
    .sort((a, b) => (a.last_seen !== null) - (b.last_seen !== null));
  words = (client) => [client.name];

  row(client) {
    const { cluster, rates } = this.props.pulse.now;
    const shown = (format, value) => (value > 0 ? format(value) : html`<span class="quiet">–</span>`);
    return [
      client.name,
      client.last_seen === null
        ? html`<span class="state up">now</span>`
        : html`<span class="state off">${ago(rates.at - client.last_seen)}</span>`,
      shown(count, client.connections),
      shown(count, client.streams),
      shown(rate, client.requests),
      shown(perSecond, client.published_bytes),
      shown(perSecond, client.delivered_bytes),
      client.brokers.map((id) => nameOf(cluster, id)).join(", "),
    ];
  }

  render(props, state) {
    const { pulse } = props;
    return html`
      ${super.render(props, state)}
      ${pulse.now.caller.may_monitor && html`<${Connections} pulse=${pulse} wanted=${state.wanted} />`}`;
  }

  notes({ unanswered, incomplete }) {
    const { pulse } = this.props;
    const names = unanswered.map((id) => nameOf(pulse.now.cluster, id));
    return html`
      <${Charts} pulse=${pulse} charts=${CLIENT_CHARTS} />
      ${names.length > 0 && html`<p class="warn">The clients of ${names.join(", ")} are missing: no answer.</p>`}
      ${incomplete && html`<p class="warn">A broker has more principals than it lists, so some may be missing here.</p>`}
      ${!pulse.now.caller.may_monitor && html`<p class="quiet">You see your own principal and those below it. All others need the permission “monitor”.</p>`}`;
  }
}
