// The newest changes of the cluster, with their authors.
import { html } from "./html.js";
import { Listing } from "./listing.js";

export class History extends Listing {
  path = "/dashboard/history";
  title = "History";
  noun = "change";
  head = ["Time", "By", "Change", "Of", "Details"];
  empty = "Nothing has been changed yet.";

  items = (found) => found.changes.toReversed();
  words = (change) => [change.principal, change.do, change.on, change.detail];

  row = (change) => [
    html`<time title=${change.time}>${new Date(change.time).toLocaleString("en-GB")}</time>`,
    ...this.words(change),
  ];

  notes = () => html`<p class="quiet">The cluster remembers its last 1,000 changes. The newest is first.</p>`;
}
