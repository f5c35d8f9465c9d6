// The quotas, and their usage on the busiest broker: each broker applies a quota by itself.
import { bytes, count } from "./format.js";
import { nameOf } from "./health.js";
import { html } from "./html.js";
import { Listing } from "./listing.js";

const perSecond = (n) => `${bytes(n)}/s`;

function use(quota, field, format) {
  const most = format(Math.max(0, ...quota.used.map((used) => used[field])));
  return html`${most} <span class="quiet">${quota[field] === null ? "without limit" : `of ${format(quota[field])}`}</span>`;
}

export class Quotas extends Listing {
  path = "/dashboard/quotas";
  title = "Quotas";
  noun = "quota";
  head = ["Principals", "Publish", "Deliver", "Connections", "Waiting streams"];
  empty = "There are no quotas.";

  items = (found) => found.quotas;
  words = (quota) => [quota.principals];

  row(quota) {
    const waiting = quota.used.reduce((all, used) => all + used.waiting, 0);
    return [
      quota.principals,
      use(quota, "publish", perSecond),
      use(quota, "deliver", perSecond),
      use(quota, "connections", count),
      html`<span class=${waiting > 0 ? "warn" : ""}>${count(waiting)}</span>`,
    ];
  }

  notes({ unanswered }) {
    const names = unanswered.map((id) => nameOf(this.props.pulse.now.cluster, id));
    return html`
      ${names.length > 0 && html`<p class="warn">No answer from ${names.join(", ")}: the use may be higher.</p>`}
      <p class="quiet">Limits hold for each broker, and the use is that of the busiest one. <code>quorate quota set</code> changes them.</p>`;
  }
}
