// A page with one table that a search field filters.
import { plural } from "./format.js";
import { html } from "./html.js";
import { PolledView } from "./polled.js";

const SHOWN = 200;

/**
 * Subclasses define `path`, `title`, `noun`, `head`, the text `empty`, and the methods
 * `items(found)`, `words(item)` for the search, `row(item)` and `notes(found)`. `numbers` has the
 * indexes of the columns that are aligned to the right.
 */
export class Listing extends PolledView {
  state = { found: null, problem: null, wanted: "" };
  numbers = [];

  render(_, { found, wanted }) {
    const items = found ? this.items(found) : [];
    const matching = items.filter((item) => this.words(item).join(" ").toLowerCase().includes(wanted.toLowerCase()));
    const find = `Find a ${this.noun}`;
    return html`
      <div class="head">
        <h1 tabindex="-1">${this.title}</h1>
        <input type="search" class="find" placeholder=${find} aria-label=${find}
               value=${wanted} onInput=${(event) => this.setState({ wanted: event.target.value })} />
      </div>
      ${this.status()}
      ${found && html`<div class="notes">${this.notes(found)}</div>`}
      ${found && matching.length === 0 && html`
        <p class="empty">${items.length === 0 ? this.empty : `No ${this.noun} contains “${wanted}”.`}</p>`}
      ${matching.length > 0 && html`
        <${Table} head=${this.head} numbers=${this.numbers} rows=${matching.slice(0, SHOWN).map((item) => this.row(item))} />`}
      ${matching.length > SHOWN && html`
        <p class="quiet">${plural(matching.length - SHOWN, `more ${this.noun}`)}: search for them above.</p>`}`;
  }
}

export const Table = ({ head, rows, numbers = [] }) => html`
  <div class="scroll" tabindex="0" role="group" aria-label=${head.join(", ")}><table class="cards listing">
    <thead><tr>${head.map((name, at) => html`<th class=${numbers.includes(at) ? "number" : ""}>${name}</th>`)}</tr></thead>
    <tbody>${rows.map((row) => html`<tr>${row.map((cell, at) => html`
      <td class=${numbers.includes(at) ? "number" : "names"} data-name=${head[at]}><span>${cell}</span></td>`)}</tr>`)}</tbody>
  </table></div>`;
