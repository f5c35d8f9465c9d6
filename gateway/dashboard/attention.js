// Warnings that the health status does not cover: unreplicated topics, uneven leaders, and groups
// that lag.
import { count, plural } from "./format.js";
import { GroupTable, Incomplete } from "./groups.js";
import { html } from "./html.js";
import { PolledView } from "./polled.js";
import { link } from "./route.js";

const NAMED = 5;
/**
 * Leadership is uneven if a broker has this many times its share, and this many partitions more
 * than another.
 */
const UNEVEN_FACTOR = 1.5;
const UNEVEN_PARTITIONS = 3;

export function Attention({ cluster, topics }) {
  const notes = [singleReplicas(topics), cluster && unevenLeaders(cluster)].filter(Boolean);
  return notes.length > 0 && html`<ul class="attention">${notes.map((note) => html`<li>${note}</li>`)}</ul>`;
}

function singleReplicas(topics) {
  const single = topics.filter((topic) => topic.replicas === 1);
  if (single.length === 0) return null;
  const names = single.slice(0, NAMED).map(({ name }, at) => html`
    ${at > 0 && ", "}<a href=${link(["topics", name, "partitions"])}>${name}</a>`);
  const more = single.length > NAMED ? ` and ${count(single.length - NAMED)} more` : "";
  return html`
    <b>${plural(single.length, "topic has", "topics have")} one replica:</b> ${names}${more}.${" "}
    <span class="quiet">The loss of one disk loses messages. With three brokers: <code>quorate topic set NAME --replicas 3</code></span>`;
}

function unevenLeaders({ brokers }) {
  const up = brokers.filter((broker) => broker.state === "up").sort((a, b) => b.leaders - a.leaders);
  if (up.length < 2) return null;
  const [most, least] = [up[0], up.at(-1)];
  const all = up.reduce((sum, broker) => sum + broker.leaders, 0);
  const uneven = most.leaders > UNEVEN_FACTOR * all / up.length && most.leaders - least.leaders >= UNEVEN_PARTITIONS;
  return uneven && html`
    <b>Leaders are uneven:</b> ${most.name} leads ${count(most.leaders)} of ${plural(all, "partition")},${" "}
    ${least.name} leads ${count(least.leaders)}.${" "}
    <span class="quiet">See what the <a href=${link(["balance"])}>balancer</a> does about it.</span>`;
}

/** The groups that are furthest behind. */
export class LaggingGroups extends PolledView {
  path = "/dashboard/groups";

  render(_, { found, problem }) {
    const lagging = (found?.groups ?? []).filter((group) => group.lag > 0).sort((a, b) => b.lag - a.lag);
    if (!problem && !found?.groups.length && !found?.incomplete) return null;
    return html`
      <section class="lagging">
        <h2>Groups that lag</h2>
        ${this.status()}
        <${Incomplete} found=${found} />
        ${lagging.length > 0 && html`<${GroupTable} groups=${lagging.slice(0, NAMED)} incomplete=${found.incomplete} />`}
        ${lagging.length === 0 && !problem && !found.incomplete && html`<p class="quiet">No group is behind.</p>`}
        ${lagging.length > NAMED && html`
          <p><a href=${link(["groups"])}>${plural(lagging.length - NAMED, "more group lags", "more groups lag")}</a></p>`}
      </section>`;
  }
}
