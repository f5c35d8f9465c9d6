// A table that a click on a heading sorts, and that shows its rows page by page.
import { count } from "./format.js";
import { Component, html } from "./html.js";

/** All rows of a page are drawn again with each poll. */
const PAGE = 200;
const NAMES = new Intl.Collator("en", { numeric: true });

/** An unknown number is below all others. */
const compare = (a, b) => (typeof a === "string" ? NAMES.compare(a, b) : (a ?? -1) - (b ?? -1));

/** Each of the `columns` has a `title`, and optionally `classes` and the `field` to sort by. */
export class SortedTable extends Component {
  state = { field: null, descending: false, page: 0 };

  /** Numbers begin with the largest. A second click reverses the order. */
  sort(field) {
    const descending = field === this.state.field ? !this.state.descending : field !== "name";
    this.setState({ field, descending, page: 0 });
  }

  turn(page) {
    this.setState({ page });
    scrollTo(0, 0);
  }

  render({ label, classes, columns, items, row }, { field, descending }) {
    const sorted = field ? items.toSorted((a, b) => compare(a[field], b[field]) * (descending ? -1 : 1)) : items;
    const last = Math.max(0, Math.ceil(items.length / PAGE) - 1);
    const page = Math.min(this.state.page, last);
    const shown = sorted.slice(page * PAGE, (page + 1) * PAGE);
    const order = descending ? "descending" : "ascending";
    return html`
      <div class="scroll" tabindex="0" role="group" aria-label=${label}><table class=${classes}>
        <thead><tr>${columns.map((column) => html`
          <th class=${column.classes} aria-sort=${column.field === field ? order : null}>
            ${column.field ? html`<button class="link" onClick=${() => this.sort(column.field)}>${column.title}</button>` : column.title}
          </th>`)}</tr></thead>
        <tbody>${shown.map(row)}</tbody>
      </table></div>
      ${last > 0 && html`
        <div class="pager">
          <button disabled=${page === 0} onClick=${() => this.turn(page - 1)}>Previous</button>
          <button disabled=${page === last} onClick=${() => this.turn(page + 1)}>Next</button>
          <span class="quiet">${count(page * PAGE + 1)}–${count(page * PAGE + shown.length)} of ${count(items.length)}</span>
        </div>`}`;
  }
}
