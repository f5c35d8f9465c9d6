// The page for browsers that are not logged in.
import { PROXY_LOGIN } from "./api.js";
import { html } from "./html.js";

/** By the status with which the gateway has refused a link. */
const FAILURES = {
  400: "This link is incomplete. Open it exactly as it was printed.",
  401: "This link was used, or has expired.",
};

const LinkHelp = () => html`
  <p>A link works once. This browser then stays logged in for 12 hours.</p>
  <ul>
    <li><code>quorate dev</code> prints a link when its brokers are ready.</li>
    <li><code>quorate gateway login</code>, run by an administrator, creates a new link.</li>
  </ul>`;

export const FailedLink = ({ status, caller }) => html`
  <main class="login">
    <h1 tabindex="-1">This page needs a login link</h1>
    <p class="reason">${FAILURES[Number(status)] ?? "The cluster could not confirm this link. Open it again in a moment."}</p>
    ${caller && html`<p><a href="#/">Continue as ${caller.name}</a></p>`}
    <${LinkHelp} />
  </main>`;

export function Login({ loggedOut, problem }) {
  const isSingleSignOn = problem.code === PROXY_LOGIN || problem.message.includes("JWT");
  if (isSingleSignOn) {
    return html`
      <main class="login">
        <h1 tabindex="-1">Your login is not accepted</h1>
        <p class="reason">${problem.message}</p>
        <button class="main" onClick=${() => location.reload()}>Log in again</button>
        ${problem.code !== PROXY_LOGIN && html`<p class="quiet">If this page returns, your login proxy still sends the same token. Log out
          there first: with oauth2-proxy, at <a href="/oauth2/sign_out">/oauth2/sign_out</a>.</p>`}
      </main>`;
  }
  return html`
    <main class="login">
      <h1 tabindex="-1">${loggedOut ? "You are logged out" : "This page needs a login link"}</h1>
      <${LinkHelp} />
      ${!loggedOut && html`<p class="quiet reason">The gateway's answer: ${problem.message}</p>`}
    </main>`;
}
