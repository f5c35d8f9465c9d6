// The form that starts a search of a topic, and the search's progress and result.
import { plural } from "./format.js";
import { Component, html } from "./html.js";

/** The gateway's parameters for the search in a URL fragment, or null if it has none. */
export function filterOf(query) {
  if (query.get("key")) return { key: query.get("key") };
  return query.get("contains") ? { contains: query.get("contains"), ignore_case: true } : null;
}

const fieldsOf = (filter) => ({ kind: filter?.key ? "key" : "contains", text: filter?.key ?? filter?.contains ?? "" });

export class SearchForm extends Component {
  state = fieldsOf(this.props.filter);

  componentDidUpdate(before) {
    const { filter } = this.props;
    if (filter?.key === before.filter?.key && filter?.contains === before.filter?.contains) return;
    this.setState(filter ? fieldsOf(filter) : { text: "" });
  }

  submit(event) {
    event.preventDefault();
    this.props.go({ key: null, contains: null, [this.state.kind]: this.state.text });
  }

  render({ filter, go }, { kind, text }) {
    return html`
      <form class="search-form" role="search" onSubmit=${(event) => this.submit(event)}>
        <select aria-label="Search by" value=${kind} onChange=${(event) => this.setState({ kind: event.target.value })}>
          <option value="contains">Contains</option>
          <option value="key">Key is</option>
        </select>
        <input type="search" class="find" placeholder="Find in messages" aria-label="Find in messages"
               value=${text} onInput=${(event) => this.setState({ text: event.target.value })} />
        <button>Search</button>
        ${filter && html`<button type="button" onClick=${() => go({ key: null, contains: null })}>Show all</button>`}
      </form>`;
  }
}

/** `scope` names the part of the topic that is searched, unless that is all of it. */
export const SearchStatus = ({ filter, page, scope, running, stop, resume }) => html`
  <p class="search quiet">
    ${!page.complete && html`
      <button onClick=${running ? stop : resume}>${running ? "Stop" : "Continue"}</button>
      <progress aria-label="Progress of the search" value=${page.progress} />`}
    <span role="status" aria-busy=${running}>${statusText(filter, page, scope, running)}</span>
  </p>`;

function statusText({ key, contains }, page, scope, running) {
  const searched = plural(page.searched, "message");
  if (running) return `Searching: ${searched} so far.${page.throttled ? " Waiting for your quota." : ""}`;
  if (!page.complete) return `Stopped after ${searched}. The others have not been read.`;
  if (page.records.length > 0) return `Searched ${searched}${scope}.`;
  const condition = key ? `has the key “${key}”` : `contains “${contains}”`;
  const caveat = /(?![A-Za-z])\p{Cased}/u.test(contains ?? "") ? " Case is ignored only for A to Z." : "";
  return `No message${scope} ${condition}. Searched ${searched}.${caveat}`;
}
