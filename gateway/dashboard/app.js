// The page: the header, and the view that the URL fragment selects.
import { Balance } from "./balance.js";
import { Brokers } from "./brokers.js";
import { Clients } from "./clients.js";
import { OldNote } from "./freshness.js";
import { Group } from "./group.js";
import { Groups } from "./groups.js";
import { Header, mayOpen } from "./header.js";
import { History } from "./history.js";
import { Component, html, render } from "./html.js";
import { FailedLink, Login } from "./login.js";
import { Overview } from "./overview.js";
import { Pulse } from "./pulse.js";
import { Quotas } from "./quotas.js";
import { readRoute } from "./route.js";
import { Rules } from "./rules.js";
import { titleOf } from "./health.js";
import { Topic } from "./topic.js";
import { Topics } from "./topics.js";

const VIEWS = new Map(Object.entries({
  balance: Balance, brokers: Brokers, clients: Clients, groups: Groups, history: History, quotas: Quotas, rules: Rules, topics: Topics,
}));

/** Views of one object, whose name follows in the path. */
const DETAILS = new Map([["groups", Group], ["topics", Topic]]);

class App extends Component {
  state = { route: readRoute() };
  pulse = new Pulse(() => this.forceUpdate());

  componentDidMount() {
    this.pulse.poll();
    addEventListener("hashchange", () => this.setState({ route: readRoute() }));
    addEventListener("keydown", focusSearch);
    matchMedia("(prefers-color-scheme: dark)").addEventListener("change", () => this.forceUpdate());
  }

  componentDidUpdate(_, before) {
    document.title = titleOf(this.pulse);
    const view = ({ path }) => path.slice(0, 2).join("/");
    if (view(before.route) === view(this.state.route)) return;
    // Moving the focus makes screen readers announce the new view.
    scrollTo(0, 0);
    document.querySelector("h1")?.focus({ preventScroll: true });
  }

  render(_, { route }) {
    const { pulse } = this;
    if (route.path[0] === "login") return html`<${FailedLink} status=${route.path[1]} caller=${pulse.now?.caller} />`;
    if (pulse.problem?.status === 401) return html`<${Login} loggedOut=${pulse.loggedOut} problem=${pulse.problem} />`;
    return html`
      <${Header} pulse=${pulse} route=${route} redraw=${() => this.forceUpdate()} />
      <main class=${pulse.isCurrent ? "" : "stale"}>
        ${pulse.now && html`<${OldNote} arrival=${pulse.arrival} /><${Boundary} route=${route}>${this.view(route)}<//>`}
      </main>
    `;
  }

  view(route) {
    const [place, name] = route.path;
    if (!mayOpen(this.pulse.now.caller, place)) return html`<${NotAllowed} caller=${this.pulse.now.caller} />`;
    const View = (name && DETAILS.get(place)) ?? VIEWS.get(place) ?? Overview;
    return html`<${View} key=${name} name=${name} pulse=${this.pulse} route=${route} />`;
  }
}

/** Keeps an exception in one view from stopping the page. */
class Boundary extends Component {
  componentDidCatch(error) {
    console.error(error);
    this.setState({ error, failed: this.props.route });
  }

  render({ route, children }, { error, failed }) {
    return failed !== route ? children : html`
      <h1 tabindex="-1">This view cannot be shown</h1>
      <p class="empty">Check its address, or open another view. The error was: ${error.message}</p>`;
  }
}

const NotAllowed = ({ caller }) => html`
  <h1 tabindex="-1">No permission</h1>
  <p class="empty">${caller.name} may not see this page. Rules and History are for administrators. They can allow the other
    pages with <code>quorate acl allow</code>.</p>`;

/** The key `/` moves the focus to the view's search field. */
function focusSearch(event) {
  const field = document.querySelector(".find");
  if (event.key !== "/" || !field || event.target.closest("input, textarea, select, dialog")) return;
  event.preventDefault();
  field.focus();
}

render(html`<${App} />`, document.body);
