// The cluster at a glance: what needs attention, throughput, publish latency, busiest topics and
// brokers.
import { Attention, LaggingGroups } from "./attention.js";
import { BrokerTable } from "./brokers.js";
import { Charts } from "./charts.js";
import { CLIENT_CHARTS } from "./clients.js";
import { count, millis, rate } from "./format.js";
import { html } from "./html.js";
import { link } from "./route.js";
import { TopicTable } from "./topics.js";

const BUSIEST = 8;
const LATENCIES = [
  { name: "p99", field: "p99", tone: "main" },
  { name: "p50", field: "p50", tone: "second" },
];

export function Overview({ pulse }) {
  const { caller, cluster, topics } = pulse.now;
  const rates = [
    { name: "published", field: "published", tone: "main" },
    ...(cluster ? [{ name: "delivered", field: "delivered", tone: "second" }] : []),
  ];
  const charts = [
    { title: "Messages per second", lines: rates, format: rate, axis: count, least: 10 },
    cluster ? { title: "Publish latency", lines: LATENCIES, format: millis, axis: axisOf, least: 1 } : CLIENT_CHARTS[0],
  ];
  const busy = [...topics].sort((a, b) => b.rate - a.rate || b.records - a.records);
  return html`
    <h1 class="unseen" tabindex="-1">Overview</h1>
    <${Attention} cluster=${cluster} topics=${topics} />
    <${Charts} pulse=${pulse} charts=${charts} />
    ${caller.may_see_groups && html`<${LaggingGroups} pulse=${pulse} />`}
    <section>
      <h2>Topics</h2>
      <${TopicTable} topics=${busy.slice(0, BUSIEST)} pulse=${pulse} />
      ${topics.length > BUSIEST && html`
        <p><a href=${link(["topics"])}>All ${topics.length} topics</a></p>`}
    </section>
    ${cluster && html`
      <section>
        <h2>Brokers</h2>
        <${BrokerTable} pulse=${pulse} />
      </section>`}`;
}

/** Axis labels must fit beside the chart. */
const axisOf = (ms) => (ms >= 1000 ? `${ms / 1000} s` : `${ms} ms`);
